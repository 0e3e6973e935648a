//! The parser's position in the tokens of a statement.

use super::{Select, Span};
use crate::statement::QueryError;
use crate::text;

/// Bounds the recursion of the parser and the binder. SQLite's own limits are lower.
pub const DEPTH_MAX: usize = 5_000;
/// The keywords that can follow a result column or a table, and are therefore no alias.
const CLAUSE_WORDS: &str = "from where group having order limit union intersect except on using join natural left right full \
                            inner cross outer indexed not";

pub type Parsed<T> = Result<T, QueryError>;

pub struct Parser<'a> {
    tokens: Vec<(Span, &'a str)>,
    at: usize,
    pub depth: usize,
    /// The names of all tables so far.
    pub tables: Vec<String>,
}

/// Skips a leading `explain`.
pub fn parse(sql: &str) -> Parsed<Select> {
    let mut parser = Parser { tokens: text::tokens(sql).collect(), at: 0, depth: 0, tables: Vec::new() };
    while parser.eat("; explain query plan") {}
    let select = parser.select()?;
    if !matches!(parser.peek(0), "" | ";") {
        return Err(parser.unexpected());
    }
    Ok(select)
}

impl<'a> Parser<'a> {
    /// Empty at the end.
    pub fn peek(&self, ahead: usize) -> &'a str {
        self.tokens.get(self.at + ahead).map_or("", |(_, token)| token)
    }

    /// Whether a token is one of the space-separated `words`.
    pub fn is(&self, ahead: usize, words: &str) -> bool {
        text::is_one_of(self.peek(ahead), words)
    }

    pub fn eat(&mut self, words: &str) -> bool {
        let is_next = self.is(0, words);
        self.at += usize::from(is_next);
        is_next
    }

    pub fn require(&mut self, words: &str) -> Parsed<()> {
        if self.eat(words) { Ok(()) } else { Err(self.unexpected()) }
    }

    pub fn take(&mut self) -> Parsed<&'a str> {
        let token = self.tokens.get(self.at).ok_or_else(|| self.unexpected())?.1;
        self.at += 1;
        Ok(token)
    }

    fn unexpected(&self) -> QueryError {
        QueryError::Invalid(format!("near \"{}\": this syntax is not supported", self.peek(0)))
    }

    /// Where the next token starts.
    pub fn start(&self) -> usize {
        self.tokens.get(self.at).map_or_else(|| self.end(), |(span, _)| span.start)
    }

    /// Where the previous token ends.
    pub fn end(&self) -> usize {
        self.at.checked_sub(1).map_or(0, |at| self.tokens[at].0.end)
    }

    pub fn descend(&mut self) -> Parsed<()> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(QueryError::Invalid(format!(
                "the statement is nested more than {DEPTH_MAX} levels deep"
            )));
        }
        Ok(())
    }

    pub fn list<T>(&mut self, mut item: impl FnMut(&mut Self) -> Parsed<T>) -> Parsed<Vec<T>> {
        let mut items = vec![item(self)?];
        while self.eat(",") {
            items.push(item(self)?);
        }
        Ok(items)
    }

    /// A list in parentheses, which may be empty.
    pub fn enclosed<T>(&mut self, item: impl FnMut(&mut Self) -> Parsed<T>) -> Parsed<Vec<T>> {
        self.require("(")?;
        let items = if self.is(0, ")") { Vec::new() } else { self.list(item)? };
        self.require(")")?;
        Ok(items)
    }

    pub fn name(&mut self) -> Parsed<String> {
        self.take().map(text::unquote)
    }

    pub fn is_name(&self, ahead: usize) -> bool {
        self.peek(ahead).starts_with(|it: char| it.is_alphabetic() || !it.is_ascii() || "_'\"`[".contains(it))
            && !self.is(ahead, CLAUSE_WORDS)
            && !(self.is(ahead, "window") && self.is(ahead + 2, "as"))
    }

    pub fn alias(&mut self) -> Parsed<Option<String>> {
        (self.eat("as") || self.is_name(0)).then(|| self.name()).transpose()
    }

    /// Whether the statement extends the named window and adds a frame to one, as in `over (name range 1 preceding)`.
    pub fn may_gain_range(&self, window: &str) -> bool {
        let mut extensions = self.tokens.windows(3).filter(|it| it[0].1 == "(");
        extensions.clone().any(|it| it[2].1.eq_ignore_ascii_case("range"))
            && extensions.any(|it| text::unquote(it[1].1).eq_ignore_ascii_case(window))
    }

    pub fn is_subquery(&self) -> bool {
        self.is(0, "(") && self.is(1, "select with values")
    }
}
