# audit.sh FILE
#
# Appends every change to FILE, with its time and user. A new file begins with the current keys. After a restart, the
# script continues where the file ends, without a gap or a repeated line.
#
# IF THE SCRIPT EXITS, ALERT SOMEONE. Nodes keep changes only for a while, so after a long stop they may no longer
# have the changes that the file lacks. The audit then has a gap, and the script exits with code 1 at every start.
# Begin a new file in that case.
#
# If the nodes' history begins just after the file's last revision, as it can when they restart after a backup, the
# script continues with the next revision. Lines are then missing only if it had been stopped in the middle of that
# last revision.
umask 077 # the file has the values too
touch "$1"
[ -z "$(tail -c 1 "$1")" ] || echo >>"$1" # a crash may have cut the last line
last=$(sed -n 's/^{"revision":\([0-9]*\),.*/\1/p' "$1" | tail -n 1)
# The file may have only a part of its last revision, so that one is read again.
grep -a "^{\"revision\":$last," "$1" >"$1.last"
follow() { synod watch --prefix '' --output json $2 | grep -a --line-buffered -vxFf "$1.last" >>"$1"; }
if [ -n "$last" ]; then follow "$1" "--from $((last - 1))"; else follow "$1" --initial; fi
# The nodes' history may begin just after it. Continue then, unless its last line was cut.
if tail -n 1 "$1" | grep -q "^{\"outcome\".*after revision $last[^0-9]" && tail -n 1 "$1.last" | grep -q '}$'; then
  follow "$1" "--from $last"
fi
echo "the audit has stopped: $(tail -n 1 "$1" | cut -c 1-300)" >&2
exit 1
