//! CSV output that is safe to open in a spreadsheet.

/// An empty text is quoted, which distinguishes it from null.
pub fn cell(text: String) -> String {
    // A spreadsheet would run a formula, quoted or not.
    let is_formula = text.trim_start().starts_with(['=', '+', '-', '@'])
        && !text.bytes().skip(1).all(|it| it.is_ascii_digit())
        && serde_json::from_str::<f64>(&text).is_err();
    match is_formula || text.is_empty() || text.contains([',', ';', '"', '\t', '\r', '\n']) {
        true => format!("\"{}{}\"", if is_formula { "'" } else { "" }, text.replace('"', "\"\"")),
        false => text,
    }
}
