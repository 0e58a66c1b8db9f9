//! `getrandom`, which follows the seed in a simulation.

use libc::{c_uint, c_void};

use super::{kernel, with_active};

pub(super) const SYMBOLS: &[*const ()] = &[getrandom as _];

/// # Safety
/// The conditions of libc's `getrandom` apply.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn getrandom(buffer: *mut c_void, length: usize, flags: c_uint) -> isize {
    let simulated = with_active(|sim, _| {
        let entropy = sim.entropy.as_ref().filter(|_| !buffer.is_null())?;
        // SAFETY: the caller meets this function's conditions: the buffer has this length.
        (0..length).for_each(|index| unsafe { buffer.cast::<u8>().add(index).write(entropy.next_byte()) });
        Some(length.cast_signed())
    });
    // SAFETY: the caller meets this function's conditions.
    let real = || unsafe { kernel(libc::SYS_getrandom, [buffer as usize, length, flags as usize]) };
    simulated.flatten().unwrap_or_else(real)
}
