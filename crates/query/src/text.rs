//! Reads SQL as far as quotes, comments and numbers go.

use std::ops::Range;

/// Words, numbers, quoted texts and single signs. The last one may lack its closing quote.
fn tokens(sql: &str) -> impl Iterator<Item = (Range<usize>, &str)> {
    let mut at = 0;
    let all = std::iter::from_fn(move || {
        let rest = &sql[at..];
        let through = |end: &str, from: usize| {
            rest[from..].find(end).map_or(rest.len(), |found| from + found + end.len())
        };
        let is_in_word = |it: char| it.is_alphanumeric() || !it.is_ascii() || "_$.".contains(it);
        let length = match rest.chars().next()? {
            '\'' | '"' | '`' => through(&rest[..1], 1),
            '[' => through("]", 1),
            _ if rest.starts_with("--") => through("\n", 2),
            _ if rest.starts_with("/*") => through("*/", 2),
            first if is_in_word(first) => rest.find(|it| !is_in_word(it)).unwrap_or(rest.len()),
            _ => 1,
        };
        at += length;
        Some((at - length..at, &rest[..length]))
    });
    all.filter(|(_, token)| !token.starts_with("--") && !token.starts_with("/*") && !token.trim().is_empty())
}

/// Where the first statement ends, behind its semicolon.
pub fn statement_end(sql: &str) -> Option<usize> {
    tokens(sql).find(|(_, token)| *token == ";").map(|(place, _)| place.end)
}

pub fn is_empty(sql: &str) -> bool {
    tokens(sql).all(|(_, token)| token == ";")
}

/// Whether the name stands there in exactly these letters.
pub fn has_name(sql: &str, name: &str) -> bool {
    tokens(sql).any(|(_, token)| token.trim_matches(['"', '`', '[', ']']) == name)
}

/// SQLite would round an integer beyond 64 bits. Fields have such numbers as text, and so have statements.
pub fn quote_long_integers(sql: &str) -> String {
    let is_long = |token: &str| token.bytes().all(|it| it.is_ascii_digit()) && token.parse::<i64>().is_err();
    let (mut quoted, mut copied) = (String::new(), 0);
    for (place, token) in
        tokens(sql).filter(|(place, token)| is_long(token) && !sql[..place.start].ends_with('-'))
    {
        quoted += &format!("{}'{token}'", &sql[copied..place.start]);
        copied = place.end;
    }
    quoted + &sql[copied..]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_and_comments_hide_semicolons_and_numbers() {
        assert_eq!(statement_end("select ';', \"a;\" -- ;\n /* ; */ 'it''s;' ž; more"), Some(43));
        assert_eq!(statement_end("select 'open;"), None);
        assert!(is_empty(" -- a\n;/* b") && !is_empty("a"));
        let sql =
            "x18446744073709551615, 1.18446744073709551615, '18446744073709551615', 9223372036854775807";
        assert_eq!(quote_long_integers(sql), sql);
        assert_eq!(quote_long_integers("a=18446744073709551615)"), "a='18446744073709551615')");
    }
}
