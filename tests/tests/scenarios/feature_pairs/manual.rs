//! Keeps the manual's tables equal to the tested one.

use vltava_history::combined::{Feature, Pair};

use super::table::{REFUSALS, working_pairs};

/// Relative to the crate, in which tests run.
const PAGE: &str = "../docs/reference/feature-combinations.md";

fn cell(pair: Pair) -> String {
    let mut cell = if working_pairs().contains(&pair) { "yes" } else { "**no**" }.to_owned();
    for (index, _) in REFUSALS.iter().enumerate().filter(|(_, refusal)| refusal.pair() == pair) {
        cell += &format!(" ({})", index + 1);
    }
    cell
}

/// The lower triangle.
fn matrix() -> String {
    let columns = &Feature::ALL[..Feature::ALL.len() - 1];
    let names: Vec<_> = columns.iter().map(|feature| feature.name()).collect();
    let mut text = format!("| | {} |\n|---|{}\n", names.join(" | "), "---|".repeat(columns.len()));
    for &row in &Feature::ALL[1..] {
        text += &format!("| **{}** |", row.name());
        for &column in columns {
            text +=
                &if column < row { format!(" {} |", cell(Pair::new(column, row))) } else { " |".to_owned() };
        }
        text.push('\n');
    }
    text
}

fn refusals() -> String {
    let mut text = "| | Refused | The error contains | Remedy |\n|---|---|---|---|\n".to_owned();
    for (index, refusal) in REFUSALS.iter().enumerate() {
        text += &format!("| {} | {} | `{}` | {} |\n", index + 1, refusal.case, refusal.error, refusal.remedy);
    }
    text
}

#[test]
fn the_manual_shows_the_tested_table() {
    let page = std::fs::read_to_string(PAGE).unwrap();
    for table in [matrix(), refusals()] {
        assert!(page.contains(&format!("\n{table}\n")), "{PAGE} must have this table:\n\n{table}");
    }
}
