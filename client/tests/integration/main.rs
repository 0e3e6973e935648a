//! Tests of the public API against mock servers, and of the examples.

mod examples;
mod security;
mod silent_leaders;
