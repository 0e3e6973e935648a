//! Decides which text of a typed value `like`, `glob` and `regexp` see.

use super::{Binder, Operand};
use crate::times::Scale;

/// Whether the pattern has a separator of dates or times, as opposed to a sign or a class such as `[0-9]`.
fn spells_time(pattern: &str) -> bool {
    let pattern = pattern.trim_start_matches(['^', '-']).replace("(?:", "(");
    pattern.split('[').filter_map(|part| part.rsplit(']').next()).any(|it| it.contains(['-', ':', ' ']))
}

impl Binder<'_> {
    pub fn match_pattern(&self, subject: &mut Operand, pattern: &Operand) {
        subject.restore_stored_number();
        let is_number = |it: &Scale| *it != Scale::Record && it.is_ordered();
        let Some(scale) = subject.of_type.time.filter(is_number) else { return };
        if let Some(text) = pattern.literal.as_deref().filter(|it| spells_time(it)) {
            if text.contains(['T', 'Z']) {
                self.run.warn("a pattern sees a time with a space and no zone, as in '2026-12-01 10:00:00.000', so T and Z match nothing");
            }
            subject.apply("vltava_time_text", &format!(", {}", scale.code()));
        } else {
            self.run.warn("a pattern is matched against the stored number of a time: to match its text, use a literal with - or :, such as '2026-%', or apply datetime()");
        }
    }
}
