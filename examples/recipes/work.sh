# work.sh [COMMAND...]
#
# Takes the oldest job that it can lock, and passes the job's text to COMMAND. It then deletes the job, provided that
# it still holds the lock. If COMMAND fails or the worker dies, the job runs again.
#
# Workers look only at the oldest 100 jobs, so delete jobs that always fail before they block the queue. If you need
# priorities or high rates, use a queue library on the Redis port.
#
# The workers in the other languages hold the lock jobs/line while they list the jobs and lock one. This worker passes
# through that line, so that it finishes no job between their two steps. They would run it again.
while sleep 1; do
  synod list jobs/ --limit 100 | while read -r job; do
    synod lock "$job" --ttl 5s --wait 0s -- sh -c '
      synod lock jobs/line --ttl 5s -- true &&
      text=$(synod get "$0") && "$@" "$text" &&
      printf "%s\n" "if lock/$0 version $SYNOD_TOKEN" "del $0" "incr jobs-done" | synod txn - >/dev/null
    ' "$job" "${@:-echo}" </dev/null
  done
done
