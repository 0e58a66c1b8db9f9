//! The three registers of a suspended or interrupted fiber from which its stack can be unwound.
//!
//! Known for x86-64. Elsewhere every function here says "unknown", and a dump has no backtraces.

use crate::engine::fiber::header::Header;
use crate::engine::stack;

/// Instruction pointer, stack pointer, frame pointer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Registers {
    pub(crate) ip: u64,
    pub(crate) sp: u64,
    pub(crate) bp: u64,
}

/// The part of a fiber's stack that frames can be on: from above the guard to the link that
/// corosensei keeps at the base.
pub(crate) fn frames_of(fiber: &Header) -> std::ops::Range<u64> {
    let guard = fiber.stack_guard.get();
    let top = guard.1 + stack::stack_size(fiber.class);
    // The yielder is the link. It is null for a moment at the start of a fiber.
    let link = fiber.yielder.get() as usize;
    let end = if (guard.1..top).contains(&link) { link } else { guard.1 };
    guard.1 as u64..end as u64
}

/// The registers of a suspended fiber. `None` if it waits on a stack of another library.
///
/// corosensei pushes frame pointer, one more register and the address to go on at, and keeps the
/// resulting stack pointer in the `Coroutine`, in a private field. The coroutine holds two pointers
/// into its stack, this one and the one it began with, and the stack has grown downwards since: so
/// the stack pointer is the lower of the two.
///
/// ```text
///   frame of `suspend`'s caller
///   saved rbp
///   saved rbx
///   address to go on at     <- stack pointer in the coroutine
/// ```
///
/// # Safety
/// The fiber is suspended, has been resumed at least once, and stays so meanwhile: the caller is
/// its worker.
#[cfg(target_arch = "x86_64")]
pub(crate) unsafe fn of_suspended(fiber: &Header) -> Option<Registers> {
    let frames = frames_of(fiber);
    if !frames.contains(&(fiber.resume_at.get().addr() as u64)) {
        return None;
    }
    let coroutine = fiber.coroutine.get();
    let words = std::mem::size_of_val(&fiber.coroutine) / 8;
    let saved = (0..words)
        .map(|at| {
            // SAFETY: inside the cell, which does not change while the fiber is suspended.
            unsafe { crate::sys::peek(coroutine.expose_provenance() + at * 8) as u64 }
        })
        .filter(|word| frames.contains(word) && word.is_multiple_of(8))
        .min()?;
    if saved + 24 > frames.end {
        return None;
    }
    // SAFETY: three words of the fiber's stack, above the guard and below its end; it is suspended.
    let (ip, bp) =
        unsafe { (crate::sys::peek(saved as usize) as u64, crate::sys::peek(saved as usize + 16) as u64) };
    Some(Registers { ip, sp: saved + 24, bp })
}

/// The registers of a suspended fiber: unknown on this processor.
///
/// # Safety
/// There is no condition, because the function reads nothing.
#[cfg(not(target_arch = "x86_64"))]
pub(crate) unsafe fn of_suspended(_fiber: &Header) -> Option<Registers> {
    None
}

/// The registers of a thread that a signal has interrupted.
///
/// # Safety
/// `context` is what the kernel passed to the handler as its third argument.
#[cfg(target_arch = "x86_64")]
pub(crate) unsafe fn of_interrupted(context: *const libc::c_void) -> Option<Registers> {
    // SAFETY: the caller meets this function's conditions.
    let registers = unsafe { &(*context.cast::<libc::ucontext_t>()).uc_mcontext.gregs };
    let register = |at: i32| registers[at as usize] as u64;
    Some(Registers { ip: register(libc::REG_RIP), sp: register(libc::REG_RSP), bp: register(libc::REG_RBP) })
}

/// The registers of an interrupted thread: unknown on this processor.
///
/// # Safety
/// There is no condition, because the function reads nothing.
#[cfg(not(target_arch = "x86_64"))]
pub(crate) unsafe fn of_interrupted(_context: *const libc::c_void) -> Option<Registers> {
    None
}

/// Whether a `wanted` address is on the stack of a fiber of the calling worker, which is suspended.
#[cfg(feature = "hook")]
pub(crate) fn is_on_stack(fiber: &Header, wanted: impl Fn(usize) -> bool) -> bool {
    use crate::engine::fiber::header::Phase;

    /// The bytes that a switch pushes onto the stack. [`of_suspended`] describes them.
    const SAVED_BYTES: u64 = 24;

    if !matches!(fiber.phase.get(), Phase::Parked | Phase::Ready) {
        return false;
    }
    // SAFETY: the fiber is suspended, and the caller is on its worker's thread.
    let Some(registers) = (unsafe { of_suspended(fiber) }) else { return false };
    // Registers that the switch has saved are below the stack pointer.
    let place = registers.sp - SAVED_BYTES..frames_of(fiber).end;
    // SAFETY: the part of its stack that is in use.
    unsafe { any_word(place, |word| wanted(word as usize)) }
}

/// Whether `wanted` is true for a word in `place`, a part of a stack.
///
/// # Safety
/// The words are mapped, and no other thread writes them.
#[cfg(feature = "hook")]
pub(crate) unsafe fn any_word(place: std::ops::Range<u64>, wanted: impl Fn(u64) -> bool) -> bool {
    let mut piece = [0; 64];
    let mut from = place.start;
    while from + 8 <= place.end {
        let count = piece.len().min((place.end - from) as usize / 8);
        // SAFETY: the caller meets this function's conditions, and the piece has room.
        unsafe { copy_words(from, piece.as_mut_ptr(), count) };
        if piece[..count].iter().any(|&word| wanted(word)) {
            return true;
        }
        from += count as u64 * 8;
    }
    false
}

/// Copies `count` words in a way that the compiler and the sanitizers do not see. Sanitizers would
/// report parts of a stack as out of bounds.
///
/// # Safety
/// `count` words at `from` are mapped and no other thread writes them; `to` has room for as many;
/// they do not overlap.
pub(crate) unsafe fn copy_words(from: u64, to: *mut u64, count: usize) {
    #[cfg(target_arch = "x86_64")]
    // SAFETY: the caller meets this function's conditions. The direction flag is clear, as the
    // calling convention has it.
    unsafe {
        std::arch::asm!("rep movsq", inout("rsi") from => _, inout("rdi") to => _, inout("rcx") count => _,
            options(nostack, preserves_flags));
    }
    #[cfg(not(target_arch = "x86_64"))]
    // SAFETY: the caller meets this function's conditions.
    unsafe {
        std::ptr::copy_nonoverlapping(from as *const u64, to, count);
    }
}
