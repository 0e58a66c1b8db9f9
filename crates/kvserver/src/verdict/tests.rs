//! The rules, on made-up facts.
