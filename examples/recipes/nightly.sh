# nightly.sh [COMMAND...]
#
# Runs a job on one machine, whichever is up. Schedule this script on all of them. docs/locks.md says when the job can
# still run twice.
#
# This script records success in the lock itself, and the versions in other languages in a separate key. So do not mix
# them for the same job.
#
# After the loss of a lock, the shell recipes terminate COMMAND and its children. The Go and Node.js versions kill
# only COMMAND itself, and the Python versions let it finish.
exec synod lock nightly --keep 1h -- "${@:-date}"
