//! The W3C trace context: the trace of a call, and the span that made the call.
//!
//! On the wire it is the value of `traceparent`. If there is a `tracestate`, a line feed and its
//! value follow:
//!
//! ```text
//!  00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01 [ LF vendor=value,other=value ]
//!  ▲  trace id, 16 bytes               span id, 8 bytes ▲
//!  version                                            flags
//! ```
//!
//! It is text, though the numbers would be shorter, because it is copied unchanged between HTTP
//! requests and calls. Specification: W3C Trace Context, levels 1 and 2.

use std::cell::RefCell;
use std::fmt;
use std::num::{NonZeroU64, NonZeroU128};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};

use bytes::Bytes;

use crate::backoff::SplitMix64;

/// Length of a `traceparent` of version 00.
const PARENT_LEN: usize = 55;
/// Bytes of `tracestate` that are kept and passed on; members at its end are dropped until it fits.
/// The specification requires at least this much.
pub const MAX_STATE_BYTES: usize = 512;
/// Members of a `tracestate`; a longer list is malformed.
pub const MAX_STATE_MEMBERS: usize = 32;
/// Bytes of a key or a value in a `tracestate`.
const MAX_STATE_PART: usize = 256;

/// The caller records this trace.
const SAMPLED: u8 = 1;
/// The trace id is random.
const RANDOM: u8 = 2;

/// The error for a malformed trace context.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed trace context")]
pub struct MalformedContext;

/// The trace and the span of a piece of work, with the vendors' data. Cheap to clone.
///
/// ```
/// use fiber_rpc::trace::TraceContext;
///
/// let parent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
/// let context = TraceContext::parse(parent, "vendor=value").unwrap();
/// assert!(context.is_sampled());
/// assert_eq!(context.traceparent(), parent);
/// assert_eq!(context.child().trace_id(), context.trace_id());
/// ```
#[derive(Clone, PartialEq, Eq)]
pub struct TraceContext {
    trace_id: NonZeroU128,
    span_id: NonZeroU64,
    flags: u8,
    state: Option<Arc<str>>,
}

impl TraceContext {
    /// Makes the first span of a new trace.
    pub fn root(sampled: bool) -> TraceContext {
        let flags = RANDOM | if sampled { SAMPLED } else { 0 };
        TraceContext { trace_id: new_trace_id(), span_id: new_span_id(), flags, state: None }
    }

    /// As [`root`](Self::root), sampled in this share (0 to 1) of all cases. The trace id decides,
    /// as the specification suggests, so that other systems that sample by it agree.
    pub fn sampled_root(share: f64) -> TraceContext {
        let mut root = TraceContext::root(false);
        // The lower seven bytes are those that are certainly random.
        let draw = (root.trace_id.get() as u64 & ((1 << 56) - 1)) as f64 / (1u64 << 56) as f64;
        if draw < share {
            root.flags |= SAMPLED;
        }
        root
    }

    /// Makes a new span of the same trace, as a child of this one.
    pub fn child(&self) -> TraceContext {
        TraceContext { span_id: new_span_id(), ..self.clone() }
    }

    /// Reads the values of `traceparent` and `tracestate` (empty if there is none). A malformed
    /// `tracestate` is left out.
    ///
    /// # Errors
    /// The `traceparent` is malformed, of version ff, or one of its ids is zero.
    pub fn parse(traceparent: &str, tracestate: &str) -> Result<TraceContext, MalformedContext> {
        let bytes = traceparent.as_bytes();
        let version = hex(bytes.get(..2))?;
        let known_length = match version {
            0 => bytes.len() == PARENT_LEN,
            0xff => false,
            // A later version may append fields.
            _ => bytes.len() == PARENT_LEN || bytes.get(PARENT_LEN) == Some(&b'-'),
        };
        if !known_length || [2, 35, 52].iter().any(|&at| bytes.get(at) != Some(&b'-')) {
            return Err(MalformedContext);
        }
        let trace_id = NonZeroU128::new(hex(bytes.get(3..35))?).ok_or(MalformedContext)?;
        let span_id = hex(bytes.get(36..52))? as u64;
        let span_id = NonZeroU64::new(span_id).ok_or(MalformedContext)?;
        // Unknown flags are not passed on.
        let flags = hex(bytes.get(53..55))? as u8 & (SAMPLED | RANDOM);
        Ok(TraceContext { trace_id, span_id, flags, state: parse_state(tracestate) })
    }

    /// Decodes the result of [`to_wire`](Self::to_wire).
    ///
    /// # Errors
    /// As [`parse`](Self::parse).
    pub fn from_wire(bytes: &[u8]) -> Result<TraceContext, MalformedContext> {
        let text = std::str::from_utf8(bytes).map_err(|_| MalformedContext)?;
        let (parent, state) = text.split_once('\n').unwrap_or((text, ""));
        TraceContext::parse(parent, state)
    }

    /// The bytes for the header of a call.
    pub fn to_wire(&self) -> Bytes {
        let mut text = self.traceparent();
        if let Some(state) = &self.state {
            text.push('\n');
            text.push_str(state);
        }
        text.into()
    }

    /// The value of `traceparent`.
    pub fn traceparent(&self) -> String {
        format!("00-{:032x}-{:016x}-{:02x}", self.trace_id, self.span_id, self.flags)
    }

    /// The value of `tracestate`; empty without one.
    pub fn tracestate(&self) -> &str {
        self.state.as_deref().unwrap_or("")
    }

    /// The id that all spans of the trace share.
    pub fn trace_id(&self) -> NonZeroU128 {
        self.trace_id
    }

    /// The id of this span.
    pub fn span_id(&self) -> NonZeroU64 {
        self.span_id
    }

    /// Whether the trace is recorded.
    pub fn is_sampled(&self) -> bool {
        self.flags & SAMPLED != 0
    }

    /// Returns the context of the calling fiber (or thread, outside of fibers).
    #[inline]
    pub fn current() -> Option<TraceContext> {
        if HAS_SCOPES.load(Ordering::Relaxed) { TraceContext::of_scope() } else { None }
    }

    #[inline(never)]
    fn of_scope() -> Option<TraceContext> {
        // A destructor that runs after those of the fiber's locals has no context.
        CURRENT.try_with(|current| current.borrow().clone()).unwrap_or(None)
    }

    /// Runs `work` in this context: calls made by it become children of this span. Afterwards, also
    /// after a panic, the earlier context is restored.
    ///
    /// A new fiber has no context; [`carry`] copies it there.
    pub fn in_scope<R>(&self, work: impl FnOnce() -> R) -> R {
        let _scope = Scope { before: replace_current(Some(self.clone())) };
        work()
    }
}

impl fmt::Debug for TraceContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TraceContext({}", self.traceparent())?;
        if let Some(state) = &self.state {
            write!(f, ", {state}")?;
        }
        f.write_str(")")
    }
}

fiber_runtime::fiber_local! {
    static CURRENT: RefCell<Option<TraceContext>> = RefCell::new(None);
}

/// Whether any fiber has had a context. Relaxed: a fiber depends only on its own store.
static HAS_SCOPES: AtomicBool = AtomicBool::new(false);

fn replace_current(context: Option<TraceContext>) -> Option<TraceContext> {
    if context.is_some() && !HAS_SCOPES.load(Ordering::Relaxed) {
        HAS_SCOPES.store(true, Ordering::Relaxed);
    }
    CURRENT.try_with(|current| current.replace(context)).unwrap_or(None)
}

/// Restores the earlier context.
struct Scope {
    before: Option<TraceContext>,
}

impl Drop for Scope {
    fn drop(&mut self) {
        replace_current(self.before.take());
    }
}

/// Parses lower-case hexadecimal digits; the specification allows no others.
fn hex(digits: Option<&[u8]>) -> Result<u128, MalformedContext> {
    digits.ok_or(MalformedContext)?.iter().try_fold(0u128, |number, &digit| {
        let value = match digit {
            b'0'..=b'9' => digit - b'0',
            b'a'..=b'f' => digit - b'a' + 10,
            _ => return Err(MalformedContext),
        };
        Ok(number << 4 | u128::from(value))
    })
}

/// Returns the members of a `tracestate` that are kept, `None` if there are none or the list is
/// malformed.
fn parse_state(text: &str) -> Option<Arc<str>> {
    let mut kept = String::new();
    let mut keys = Vec::new();
    let mut full = false;
    for member in text.split(',').map(|member| member.trim_matches([' ', '\t'])) {
        if member.is_empty() {
            continue;
        }
        let (key, value) = member.split_once('=')?;
        if !is_state_key(key) || !is_state_value(value) || keys.contains(&key) {
            return None;
        }
        keys.push(key);
        if keys.len() > MAX_STATE_MEMBERS {
            return None;
        }
        full |= kept.len() + 1 + member.len() > MAX_STATE_BYTES;
        if !full {
            if !kept.is_empty() {
                kept.push(',');
            }
            kept.push_str(member);
        }
    }
    (!kept.is_empty()).then(|| kept.into())
}

fn is_state_key(key: &str) -> bool {
    let first = key.as_bytes().first().is_some_and(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit());
    let rest = key.bytes().all(|byte| {
        byte.is_ascii_lowercase() || byte.is_ascii_digit() || matches!(byte, b'_' | b'-' | b'*' | b'/' | b'@')
    });
    first && rest && key.len() <= MAX_STATE_PART
}

fn is_state_value(value: &str) -> bool {
    (1..=MAX_STATE_PART).contains(&value.len())
        && value.bytes().all(|byte| matches!(byte, 0x20..=0x7e) && byte != b'=')
}

/// The start values of this process's ids.
static SEEDS: LazyLock<[u64; 2]> = LazyLock::new(|| [fiber_runtime::random(), fiber_runtime::random()]);
static IDS: AtomicU64 = AtomicU64::new(1);

/// Returns random numbers that only have to be unique: a counter from a random start, mixed. In a
/// simulation they come from the simulator.
fn random_pair() -> [u64; 2] {
    if fiber_runtime::sim::is_simulated() {
        return [fiber_runtime::random(), fiber_runtime::random()];
    }
    // Relaxed: each number is used once, and orders nothing else.
    let number = IDS.fetch_add(1, Ordering::Relaxed);
    SEEDS.map(|seed| SplitMix64::mix(seed.wrapping_add(number.wrapping_mul(SplitMix64::STEP))))
}

fn new_trace_id() -> NonZeroU128 {
    let [high, low] = random_pair();
    NonZeroU128::new(u128::from(high) << 64 | u128::from(low)).unwrap_or(NonZeroU128::MIN)
}

fn new_span_id() -> NonZeroU64 {
    let [id, _] = random_pair();
    NonZeroU64::new(id).unwrap_or(NonZeroU64::MIN)
}

/// Copies the current span and [`TraceContext`] to the fiber or thread that runs `work`.
///
/// ```
/// # let runtime = unsafe { fiber_runtime::Runtime::builder().workers(1).start() }.unwrap();
/// use fiber_rpc::trace::{TraceContext, carry};
///
/// # runtime.block_on(|| {
/// let context = TraceContext::root(true);
/// let found = context.in_scope(|| fiber_runtime::spawn(carry(TraceContext::current)));
/// assert_eq!(found.join().unwrap(), Some(context));
/// # });
/// ```
pub fn carry<R>(work: impl FnOnce() -> R) -> impl FnOnce() -> R {
    let (span, context) = (tracing::Span::current(), TraceContext::current());
    move || {
        span.in_scope(|| match context {
            Some(context) => context.in_scope(work),
            None => work(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    #[test]
    fn context_survives_the_wire() {
        let context = TraceContext::parse(PARENT, "congo=t61rcWkgMzE,rojo=00f067aa0ba902b7").unwrap();
        assert_eq!(context.trace_id().get(), 0x4bf9_2f35_77b3_4da6_a3ce_929d_0e0e_4736);
        assert_eq!(context.span_id().get(), 0x00f0_67aa_0ba9_02b7);
        assert!(context.is_sampled());
        assert_eq!(TraceContext::from_wire(&context.to_wire()), Ok(context.clone()));
        let bare = TraceContext::parse(PARENT, "").unwrap();
        assert_eq!(&bare.to_wire()[..], PARENT.as_bytes());
    }

    #[test]
    fn malformed_parents_are_refused() {
        let zero_trace = "00-00000000000000000000000000000000-00f067aa0ba902b7-01";
        let zero_span = "00-4bf92f3577b34da6a3ce929d0e0e4736-0000000000000000-01";
        let upper = PARENT.to_uppercase();
        let version_ff = PARENT.replacen("00", "ff", 1);
        let longer = format!("{PARENT}-what");
        let later_without_dash = format!("01{}x", &PARENT[2..]);
        for text in [zero_trace, zero_span, &upper, &version_ff, &longer, &later_without_dash, "", "00-", "é"]
        {
            assert_eq!(TraceContext::parse(text, ""), Err(MalformedContext), "{text:?}");
        }
        for len in 0..PARENT.len() {
            assert_eq!(TraceContext::parse(&PARENT[..len], ""), Err(MalformedContext), "{len} bytes");
        }
        assert_eq!(TraceContext::from_wire(b"\xff\xfe"), Err(MalformedContext));
    }

    #[test]
    fn every_changed_byte_gives_another_context_or_none() {
        let context = TraceContext::parse(PARENT, "").unwrap();
        for at in 0..PARENT.len() {
            for bit in 0..8 {
                let mut bytes = PARENT.as_bytes().to_vec();
                bytes[at] ^= 1 << bit;
                if let Ok(other) = TraceContext::from_wire(&bytes) {
                    // Unknown flags and a later version are ignored.
                    assert!(other != context || !(2..53).contains(&at), "byte {at} bit {bit}");
                }
            }
        }
    }

    #[test]
    fn later_version_may_be_longer_and_unknown_flags_are_dropped() {
        let later = format!("cc{}-what-comes-later", &PARENT[2..]);
        assert_eq!(TraceContext::parse(&later, "").unwrap().traceparent(), PARENT);
        let flags = PARENT.replace("-01", "-fd");
        assert_eq!(TraceContext::parse(&flags, "").unwrap().traceparent(), PARENT);
    }

    #[test]
    fn malformed_state_costs_only_the_state() {
        let too_many = (0..=MAX_STATE_MEMBERS).map(|n| format!("k{n}=v")).collect::<Vec<_>>().join(",");
        let long_key = format!("{}=v", "k".repeat(257));
        for state in
            ["novalue", "A=1", "a=1,a=2", "a=b=c", "=v", "a=", "a=\u{e9}", "a b=c", &too_many, &long_key]
        {
            let context = TraceContext::parse(PARENT, state).unwrap();
            assert_eq!(context.tracestate(), "", "{state:?}");
        }
        let context = TraceContext::parse(PARENT, " a=1 ,, 7t@sys=x y ,").unwrap();
        assert_eq!(context.tracestate(), "a=1,7t@sys=x y");
    }

    #[test]
    fn long_state_loses_whole_members_at_its_end() {
        let members: Vec<String> = (0..8).map(|n| format!("k{n}={}", "v".repeat(100))).collect();
        let context = TraceContext::parse(PARENT, &members.join(",")).unwrap();
        assert_eq!(context.tracestate(), members[..4].join(","));
    }

    #[test]
    fn scope_ends_with_its_work_even_if_it_panics() {
        assert_eq!(TraceContext::current(), None);
        let (outer, inner) = (TraceContext::root(true), TraceContext::root(false));
        outer.in_scope(|| {
            assert_eq!(TraceContext::current(), Some(outer.clone()));
            let panicked = std::panic::catch_unwind(|| inner.in_scope(|| panic!("inside a scope")));
            assert!(panicked.is_err());
            assert_eq!(TraceContext::current(), Some(outer.clone()));
        });
        assert_eq!(TraceContext::current(), None);
    }

    #[test]
    fn the_share_of_sampled_traces_is_the_configured_one() {
        let sampled = |share| (0..10_000).filter(|_| TraceContext::sampled_root(share).is_sampled()).count();
        assert_eq!((sampled(0.0), sampled(1.0)), (0, 10_000));
        let tenth = sampled(0.1);
        assert!((800..1_200).contains(&tenth), "{tenth} of 10,000");
    }

    #[test]
    fn ids_differ_and_a_child_keeps_its_trace() {
        let root = TraceContext::root(true);
        let child = root.child();
        assert_eq!((child.trace_id(), child.is_sampled()), (root.trace_id(), true));
        assert_ne!(child.span_id(), root.span_id());
        let mut ids: Vec<_> = (0..10_000).map(|_| TraceContext::root(false).trace_id()).collect();
        ids.sort_unstable();
        ids.dedup();
        assert_eq!(ids.len(), 10_000);
    }
}
