# shellcheck shell=sh
# The fair locks.
# shellcheck source=lib.sh
. "$(dirname "$0")/lib.sh"
export ZABKEEPER_TIMEOUT=60s

prints held zabkeeper lock --fair jobs/a -- echo held
prints elected zabkeeper elect --fair jobs/leader -- echo elected
prints excluded zabkeeper lock --fair jobs/a -- sh -c 'zabkeeper lock --wait 0 jobs/a -- true || echo excluded'

exit "$failed"
