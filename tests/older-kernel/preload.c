// With LD_PRELOAD, makes a program behave as on Linux before 6.13, with few mappings left.
// madvise(MADV_GUARD_INSTALL) fails with EINVAL, and all but FREE_MAPPINGS of vm.max_map_count are used up.
#define _DEFAULT_SOURCE
#include <errno.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>

enum { GUARD_INSTALL = 102, FREE_MAPPINGS = 4000, PAGE = 4096 };

static void require(bool holds, const char *action) {
    if (!holds) {
        perror(action);
        exit(99);
    }
}

[[gnu::constructor]] static void imitate(void) {
    struct sock_filter filter[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_madvise, 0, 3),
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, args[2])),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, GUARD_INSTALL, 0, 1),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ERRNO | EINVAL),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
    };
    struct sock_fprog program = {sizeof filter / sizeof *filter, filter};
    require(prctl(PR_SET_NO_NEW_PRIVS, 1L, 0L, 0L, 0L) == 0, "no new privileges");
    require(prctl(PR_SET_SECCOMP, (long)SECCOMP_MODE_FILTER, &program) == 0, "seccomp");

    long limit;
    FILE *file = fopen("/proc/sys/vm/max_map_count", "r");
    require(file && fscanf(file, "%ld", &limit) == 1, "vm.max_map_count");
    fclose(file);
    long pages = limit - FREE_MAPPINGS;
    char *start = mmap(nullptr, pages * PAGE, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    require(start != MAP_FAILED, "mmap");
    for (long page = 1; page < pages; page += 2) require(mprotect(start + page * PAGE, PAGE, PROT_READ) == 0, "mprotect");
}
