//! Makes this process behave as on Linux before 6.13. Only for a test with a process of its own.

/// Makes `MADV_GUARD_INSTALL` fail for this thread and its new threads, and uses up all mappings
/// but `free`. Returns false if `vm.max_map_count` is too high for that.
pub(crate) fn imitate(free: usize) -> bool {
    let limit: usize = std::fs::read_to_string("/proc/sys/vm/max_map_count").unwrap().trim().parse().unwrap();
    if limit > 1 << 21 {
        println!("skipped: vm.max_map_count={limit} is too high to use it up");
        return false;
    }
    refuse_guard_markers();
    assert!(take_mappings(limit - mappings() - free));
    true
}

/// Adds about `count` mappings to the process, and returns whether the kernel has allowed all.
pub(crate) fn take_mappings(count: usize) -> bool {
    let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
    // SAFETY: a new mapping, which nothing but these calls uses.
    unsafe {
        let page_bytes = libc::sysconf(libc::_SC_PAGESIZE) as usize;
        let start = libc::mmap(std::ptr::null_mut(), count * page_bytes, libc::PROT_NONE, flags, -1, 0);
        let split =
            |page: usize| libc::mprotect(start.byte_add(page * page_bytes), page_bytes, libc::PROT_READ) == 0;
        start != libc::MAP_FAILED && (1..count).step_by(2).all(split)
    }
}

fn mappings() -> usize {
    std::fs::read_to_string("/proc/self/maps").unwrap().lines().count()
}

fn refuse_guard_markers() {
    const MADV_GUARD_INSTALL: u32 = 102;
    let instruction = |code: u32, k, jf| libc::sock_filter { code: code as u16, jt: 0, jf, k };
    let load = |offset: usize| instruction(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, offset as u32, 0);
    let skip_unless = |value, skip| instruction(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, value, skip);
    let finish = |action| instruction(libc::BPF_RET | libc::BPF_K, action, 0);
    let mut filter = [
        load(std::mem::offset_of!(libc::seccomp_data, nr)),
        skip_unless(libc::SYS_madvise as u32, 3),
        load(std::mem::offset_of!(libc::seccomp_data, args) + 2 * size_of::<u64>()),
        skip_unless(MADV_GUARD_INSTALL, 1),
        finish(libc::SECCOMP_RET_ERRNO | libc::EINVAL as u32),
        finish(libc::SECCOMP_RET_ALLOW),
    ];
    let program = libc::sock_fprog { len: filter.len() as u16, filter: filter.as_mut_ptr() };
    // SAFETY: the program lives through the call, and the kernel copies it.
    unsafe {
        assert_eq!(libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1_usize, 0_usize, 0_usize, 0_usize), 0);
        assert_eq!(
            libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER as usize, &raw const program),
            0
        );
    }
}
