//! Payloads and the JSON that they decode to.
