//! The digests of the texts that this thread has run lately.
//!
//! Clients send the same few texts with each `EVAL`, and a comparison is far cheaper than SHA-1.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

use crate::digest;

/// A further text replaces the oldest one.
const MAX_TEXTS: usize = 16;

/// A longer text is hashed each time.
const MAX_TEXT_BYTES: usize = 32 << 10;

struct Known {
    text: Box<[u8]>,
    digest: Rc<str>,
}

thread_local! {
    /// The newest one is first.
    static KNOWN: RefCell<VecDeque<Known>> = const { RefCell::new(VecDeque::new()) };
}

/// As [`digest`], for a text that is likely to come again.
pub fn cached_digest(text: &[u8]) -> Rc<str> {
    KNOWN.with_borrow_mut(|all| {
        if let Some(known) = all.iter().find(|known| *known.text == *text) {
            return Rc::clone(&known.digest);
        }
        let digest: Rc<str> = digest(text).into();
        if text.len() <= MAX_TEXT_BYTES {
            all.truncate(MAX_TEXTS - 1);
            all.push_front(Known { text: text.into(), digest: Rc::clone(&digest) });
        }
        digest
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_text_is_hashed_once_and_few_texts_are_kept() {
        for number in (0..40).chain((0..40).rev()) {
            let text = format!("return {number}").into_bytes();
            let first = cached_digest(&text);
            assert_eq!(*first, *digest(&text));
            assert!(Rc::ptr_eq(&first, &cached_digest(&text)));
        }
        assert_eq!(KNOWN.with_borrow(VecDeque::len), MAX_TEXTS);
    }
}
