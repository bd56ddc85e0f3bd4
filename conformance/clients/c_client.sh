#!/bin/sh
# Compiles c_client.c in the current directory, and runs it: c_client.sh ENDPOINTS
gcc -std=gnu11 -Wall -Werror -DTHREADED -o c_client "$(dirname "$0")/c_client.c" -lzookeeper_mt || exit 2
exec ./c_client "$1"
