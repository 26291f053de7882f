# shellcheck shell=bash
# What the scripts in .ci share: where the installed programs are, and how steps are run and timed.

PATH=$PWD/target/unpacked/usr/bin:$PWD/target/unpacked/usr/sbin:$PATH:$PWD/target/dist-tools/bin:$PWD/target/opentofu/bin
LD_LIBRARY_PATH=$PWD/target/unpacked/usr/lib/$(uname -m)-linux-gnu
export LD_LIBRARY_PATH
export CONTAINERS_HELPER_BINARY_DIR=$PWD/target/unpacked/usr/lib/podman
export REDIS_SERVER=$PWD/target/redis-7.2/bin/redis-server
export REDIS8_SERVER=$PWD/target/redis-8.8/bin/redis-server

# Call this before the first step. When the script ends, it stops what still runs, and prints the times of all steps
# and the first failures. It fails if any step has failed.
begin_steps() {
  logs=$(mktemp -d)
  touch "$logs/times" "$logs/failures"
  trap end_steps EXIT
}

end_steps() {
  local status=$?
  for job in $(jobs -pr); do kill -- "-$job" 2>/dev/null || true; done
  find "$logs" -name '*.log' -printf '== a step has not ended:\n' -exec cat {} ';'
  printf '\n%7s %7s  %-6s  %s\n' seconds CPU result step
  cat "$logs/times"
  printf '%7d in all\n' "$SECONDS"
  cat "$logs/failures"
  ! grep -q " FAILED " "$logs/times" || status=1
  rm -rf "$logs"
  exit "$status"
}

# step COMMAND...: runs and times a command. Its output appears when it ends, so that concurrent steps do not mix theirs.
# The script goes on after a failure, so that one run shows all of them.
step() {
  local TIMEFORMAT='%0R %0U %0S'
  local result=ok
  local log seconds user system
  log=$(mktemp -p "$logs" --suffix .log)
  echo "== after $SECONDS s: $*"
  { time "$@" >"$log" 2>&1 </dev/null; } 2>"$log.time" || result=FAILED
  if [ "$result" = FAILED ]; then printf '\n== %s:\n%s\n' "$*" "$(failures_in "$log")" >>"$logs/failures"; fi
  read -r seconds user system < <(tail -n 1 "$log.time")
  printf '%7d %7d  %-6s  %s\n' "$seconds" $((user + system)) "$result" "$*" | tee -a "$logs/times" >>"$log"
  flock "$logs/times" cat "$log"
  rm "$log"
}

# failures_in LOG: prints the first failed tests of Rust, pytest, Go and Node.js with their messages, or else the end of the log.
# A step prints thousands of lines, and a CI service may keep only the end of the script's output.
failures_in() {
  local pattern='^thread .* panicked at |^(FAILED|ERROR) |^ *--- FAIL: |^ *not ok '
  { grep -a -E -m 3 -A 4 "$pattern" "$1" || tail -n 10 "$1"; } | cut -c 1-300
}

# targets TARGET...: runs each target of the Makefile as a step.
targets() {
  for target; do step make "$target"; done
}

# concurrently FUNCTION...: runs the functions at the same time.
concurrently() {
  local jobs=()
  set -m # a process group for each job, so that it can be ended whole
  for function; do
    "$function" &
    jobs+=($!)
  done
  set +m
  for job in "${jobs[@]}"; do wait "$job"; done
}

# Lints and type checks link nothing, so they do not need the C and C++ code of `ring` and Luau.
without_native_code() {
  HOST_CC=true HOST_CXX=true HOST_AR=true "$@"
}
