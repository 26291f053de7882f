// Clocks for a node under callgrind, loaded with LD_PRELOAD.
//
// There a node runs about fifty times slower, and slower still on a busy machine. With real clocks, it would take its
// scripts for slow ones and run more timers, so its instructions would not repeat. With these, work takes no time.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <elf.h>
#include <sched.h>
#include <stddef.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define SECOND 1000000000L
// The time of a poll that does not time out, in nanoseconds.
#define POLL_TIME 250000L
// A poll really waits this much longer, so that a timer does not fire merely because the other processes were slow.
#define PATIENCE_MS 200
#define CLOCKS 8

// CLOCK_MONOTONIC of the event loop, in nanoseconds. Zero in other threads, which keep the real clocks.
static thread_local long loop_time;

int epoll_wait(int poll, void *events, int count, int timeout_ms) {
    if (!loop_time) {
        struct timespec now;
        syscall(SYS_clock_gettime, CLOCK_MONOTONIC, &now);
        loop_time = now.tv_sec * SECOND + now.tv_nsec;
    }
    int wait_ms = timeout_ms > 0 ? timeout_ms + PATIENCE_MS : timeout_ms;
    int found = syscall(SYS_epoll_pwait, poll, events, count, wait_ms, nullptr, 8);
    loop_time += found == 0 && timeout_ms > 0 ? timeout_ms * (SECOND / 1000) : POLL_TIME;
    return found;
}

// The other clocks are real, but stand still between two polls.
int clock_gettime(clockid_t id, struct timespec *now) {
    static thread_local struct timespec held[CLOCKS];
    static thread_local long held_at[CLOCKS];
    if (!loop_time || id < 0 || id >= CLOCKS) return syscall(SYS_clock_gettime, id, now);
    if (id == CLOCK_MONOTONIC) {
        *now = (struct timespec){loop_time / SECOND, loop_time % SECOND};
        return 0;
    }
    if (held_at[id] != loop_time) syscall(SYS_clock_gettime, id, &held[id]);
    held_at[id] = loop_time;
    *now = held[id];
    return 0;
}

// rustix bypasses the C library: it asks `getauxval` for the kernel's vDSO, and looks its clock up there. This is the
// least of an ELF image that it accepts.
struct vdso {
    Elf64_Ehdr header;
    Elf64_Phdr segments[2];
    Elf64_Dyn tables[4];
    Elf64_Sym symbols[3];
    Elf64_Word hash[6];
    char names[64];
};

#ifdef __aarch64__
#define CLOCK_NAME "__kernel_clock_gettime"
#else
#define CLOCK_NAME "__vdso_clock_gettime"
#endif

unsigned long getauxval(unsigned long type) {
    if (type != AT_SYSINFO_EHDR) return ((unsigned long (*)(unsigned long))dlsym(RTLD_NEXT, "getauxval"))(type);
    // Symbols are offsets from the image, which must therefore lie below all code.
    struct vdso *vdso = mmap((void *)0x10000, sizeof *vdso, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED, -1, 0);
    if (vdso == MAP_FAILED) return 0;
#define AT(field) offsetof(struct vdso, field)
#define SYMBOL(name, function) {.st_name = name, .st_info = STB_GLOBAL << 4, .st_shndx = 1, .st_value = (char *)function - (char *)vdso}
    *vdso = (struct vdso){
        .header = {.e_phoff = AT(segments), .e_phnum = 2},
        .segments = {{.p_type = PT_LOAD, .p_flags = PF_R | PF_X, .p_memsz = 1L << 62},
                     {.p_type = PT_DYNAMIC, .p_offset = AT(tables), .p_memsz = sizeof vdso->tables}},
        .tables = {{DT_STRTAB, {AT(names)}}, {DT_SYMTAB, {AT(symbols)}}, {DT_HASH, {AT(hash)}}},
        .symbols = {{0}, SYMBOL(0, clock_gettime), SYMBOL(sizeof CLOCK_NAME, getcpu)},
        .hash = {1, 3, 1, 0, 2, 0}, // one bucket, whose chain has both symbols
        .names = CLOCK_NAME "\0__vdso_getcpu",
    };
    return (unsigned long)vdso;
}
