// Loaded with LD_PRELOAD. In place of each sync of a file, it records that file's length in FILE.synced. A test can then
// cut the file back to what a power cut would leave.
#define _GNU_SOURCE
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

int fsync(int file) {
    struct stat status;
    if (fstat(file, &status) != 0) return -1;
    if (!S_ISREG(status.st_mode)) return 0;

    char link[64], path[PATH_MAX] = {0}, record[PATH_MAX + 8];
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    if (readlink(link, path, sizeof path - 1) < 0) return -1;
    snprintf(record, sizeof record, "%s.synced", path);

    // A slow disk gives an answer that does not wait for it the time to arrive first.
    usleep(50 * 1000);
    int out = open(record, O_WRONLY | O_CREAT, 0600);
    if (out < 0 || dprintf(out, "%20lld", (long long)status.st_size) < 0) return -1;
    return close(out);
}

int fdatasync(int file) { return fsync(file); }
