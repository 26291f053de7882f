# enqueue.sh TEXT
#
# Adds a job for work.sh. Each job is a key with a sequence number.
id=$(synod incr job-ids) && synod put --literal "jobs/$(printf %012d "$id")" "$1"
