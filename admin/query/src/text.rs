//! Splits SQL into tokens.

use std::ops::Range;

const LONG_OPERATORS: [&str; 10] = ["->>", "->", "||", "<=", ">=", "<>", "<<", ">>", "==", "!="];

fn is_in_word(character: char) -> bool {
    character.is_alphanumeric() || !character.is_ascii() || "_$".contains(character)
}

pub fn is_number(token: &str) -> bool {
    token.strip_prefix('.').unwrap_or(token).starts_with(|it: char| it.is_ascii_digit())
}

fn token_length(rest: &str) -> Option<usize> {
    let through =
        |end: &str, from: usize| rest[from..].find(end).map_or(rest.len(), |found| from + found + end.len());
    Some(match rest.chars().next()? {
        quote @ ('\'' | '"' | '`') => {
            let mut length = 0;
            while rest[length..].starts_with(quote) {
                length = through(&rest[..1], length + 1);
            }
            length
        }
        '[' => through("]", 1),
        'x' | 'X' if rest[1..].starts_with('\'') => through("'", 2),
        '\u{feff}' => '\u{feff}'.len_utf8(),
        _ if rest.starts_with("--") => rest.find(['\n', '\r']).map_or(rest.len(), |end| end + 1),
        _ if rest.starts_with("/*") => through("*/", 2),
        _ if is_number(rest) => {
            let is_exponent = |before: &str| before.ends_with(['e', 'E']) && !before.contains(['x', 'X']);
            let end = rest.char_indices().find(|&(at, it)| {
                !(is_in_word(it) || it == '.' || ("+-".contains(it) && is_exponent(&rest[..at])))
            });
            end.map_or(rest.len(), |(at, _)| at)
        }
        first if is_in_word(first) => rest.find(|it| !is_in_word(it)).unwrap_or(rest.len()),
        _ => LONG_OPERATORS.iter().find(|it| rest.starts_with(**it)).map_or(1, |it| it.len()),
    })
}

fn tokens_and_spaces(sql: &str) -> impl Iterator<Item = (Range<usize>, &str)> {
    let mut at = 0;
    std::iter::from_fn(move || {
        let span = at..at + token_length(&sql[at..])?;
        at = span.end;
        Some((span.clone(), &sql[span]))
    })
}

/// Words, numbers, quoted strings and operators. The last one may lack its closing quote.
pub fn tokens(sql: &str) -> impl Iterator<Item = (Range<usize>, &str)> {
    tokens_and_spaces(sql).filter(|(_, token)| {
        !["--", "/*", "\u{feff}"].iter().any(|it| token.starts_with(it)) && !token.trim().is_empty()
    })
}

/// SQLite ends a comment only at a line feed, so in a file with CR line ends it would swallow the statement.
pub fn end_comments(sql: &str) -> String {
    tokens_and_spaces(sql)
        .flat_map(|(_, token)| {
            [token, if token.starts_with("--") && token.ends_with('\r') { "\n" } else { "" }]
        })
        .collect()
}

/// Everything that could be an identifier.
pub fn names(sql: &str) -> impl Iterator<Item = String> {
    tokens(sql)
        .filter(|(_, token)| !token.starts_with(['\'', ';']) && !is_number(token))
        .map(|(_, token)| unquote(token))
}

/// Whether `word` is among the space-separated `words`, in any case.
pub fn is_one_of(word: &str, words: &str) -> bool {
    words.split(' ').any(|it| it.eq_ignore_ascii_case(word))
}

pub fn quote(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

pub fn unquote(token: &str) -> String {
    let inner = token.get(1..token.len().saturating_sub(1)).unwrap_or_default();
    match token.get(..1) {
        Some("[") => inner.to_owned(),
        Some(quote @ ("'" | "\"" | "`")) => inner.replace(&quote.repeat(2), quote),
        _ => token.to_owned(),
    }
}

/// Removes all parentheses around a subquery.
pub fn without_parentheses(subquery: &str) -> &str {
    let tokens: Vec<_> = tokens(subquery).collect();
    let depth = tokens.iter().take_while(|(_, token)| *token == "(").count();
    &subquery[tokens[depth].0.start..tokens[tokens.len() - 1 - depth].0.end]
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_and_comments_hide_semicolons_and_numbers() {
        assert_eq!(statement_end("select ';', \"a;\" -- ;\n /* ; */ 'it''s;' ž; more"), Some(43));
        assert_eq!(statement_end("select 'open;"), None);
        assert!(is_empty(" -- a\n;/* b") && !is_empty("a"));
        let split: Vec<_> = tokens("a.b->>'c''d'>=1.e-5+0xE+x'00'").map(|(_, token)| token).collect();
        assert_eq!(split.join(" "), "a . b ->> 'c''d' >= 1.e-5 + 0xE + x'00'");
    }
}
