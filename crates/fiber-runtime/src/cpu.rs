//! Lets crates without `unsafe` use instructions that only some CPUs of the target have.

/// Runs `body`, compiled for AVX2 if the CPU has it. Only the code that is inlined into `body`
/// becomes faster.
///
/// ```
/// let numbers = [3_u64; 100];
/// let sum = fiber_runtime::cpu::with_wide_vectors(|| numbers.iter().sum::<u64>());
/// assert_eq!(sum, 300);
/// ```
#[inline]
pub fn with_wide_vectors<T>(body: impl FnOnce() -> T) -> T {
    #[cfg(target_arch = "x86_64")]
    if std::arch::is_x86_feature_detected!("avx2") {
        #[target_feature(enable = "avx2")]
        fn with_avx2<T>(body: impl FnOnce() -> T) -> T {
            body()
        }
        // SAFETY: the CPU has the feature, as was just detected.
        return unsafe { with_avx2(body) };
    }
    body()
}
