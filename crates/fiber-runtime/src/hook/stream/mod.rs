//! `read`, `write` and their vectored forms, on any kind of descriptor.

mod abort;
pub(super) mod anonymous;
pub(super) mod kind;
pub(super) mod symbols;
pub(super) mod vectors;
