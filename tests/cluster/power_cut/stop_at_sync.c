// Loaded with LD_PRELOAD. In place of each sync, it stops the process, with the file that is synced as descriptor 200.
#include <pthread.h>
#include <signal.h>
#include <unistd.h>

static pthread_mutex_t one_at_a_time = PTHREAD_MUTEX_INITIALIZER;

int fsync(int file) {
    pthread_mutex_lock(&one_at_a_time);
    dup2(file, 200);
    raise(SIGSTOP);
    close(200);
    pthread_mutex_unlock(&one_at_a_time);
    return 0;
}

int fdatasync(int file) { return fsync(file); }
