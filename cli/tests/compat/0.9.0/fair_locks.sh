# shellcheck shell=sh
# The fair locks of 0.9.0. NEVER CHANGE THIS FILE.
# shellcheck source=../0.1.0/lib.sh
. "$(dirname "$0")/../0.1.0/lib.sh"
export ZABKEEPER_TIMEOUT=60s

prints held zabkeeper lock --fair jobs/a -- echo held
prints elected zabkeeper elect --fair jobs/leader -- echo elected
prints excluded zabkeeper lock --fair jobs/a -- sh -c 'zabkeeper lock --wait 0 jobs/a -- true || echo excluded'

exit "$failed"
