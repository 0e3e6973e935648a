//! Tests of plans: examples as tables, properties, and a cluster of full size.

mod examples;
mod properties;
mod racks;
mod repetition;
mod scale;
mod table;
