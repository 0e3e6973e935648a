//! Compares generated statements with SQLite on plain tables. With `--ignored`, `VLTAVA_SEED` repeats one seed, and `VLTAVA_SEEDS` sets their number.
//!
//! `«a¦b»` in a statement stands for `a` in a query and for `b` in the reference. It marks the two documented differences: the
//! join of a number with its text, and time comparisons.

use rusqlite::Connection;

use super::*;

const STATEMENTS_PER_SEED: usize = 40;
const KEYS: &[&str] = &["", "1", "2", "7", "007", "2.0", "2.5", "ab", "Ab", "ab "];
const JSON: &[&str] = &[
    "1",
    "2",
    "7",
    "2.0",
    "2.5",
    "-1",
    "20",
    r#""2""#,
    r#""7""#,
    r#""007""#,
    r#""ab""#,
    r#""\u0041b""#,
    "true",
    "null",
    "[1,2]",
];
const CONSTANTS: &[&str] = &[
    "1",
    "2",
    "7",
    "2.0",
    "2.5",
    "-1",
    "'2'",
    "'7'",
    "'ab'",
    "'AB' collate nocase",
    "'ab' collate rtrim",
    "null",
    "x'6162'",
    "6+1",
    "cast('7' as integer)",
    "cast(2 as text)",
    "(select 2)",
    "(select cast(7 as real))",
    "lower('AB')",
];
const TIMES: &[&str] = &[
    "«'2026-12-03'¦'2026-12-03 00:00:00.000'»",
    "«1796169600000¦'2026-12-02 00:00:00.000'»",
    "«'2026-12-02T02:00:00+02:00'¦'2026-12-02 00:00:00.000'»",
];
const OPERATORS: &[&str] = &["=", "=", "!=", "<", "<=", ">", ">=", "is", "is not"];
const JOINS: &[&str] = &["join", "left join", "right join", "full join", "cross join"];
const COLUMNS: &str = "partition, offset, timestamp, key, value, id, oid";

struct Generator(StdRng);

fn joined(one: &str, other: &str) -> String {
    let spells = |text: &str, number: &str| {
        format!(
            "(typeof({text}) = 'text' and typeof({number}) in ('integer', 'real') and hex({text}) = hex(printf('%g', {number})))"
        )
    };
    format!("({one} = {other} or {} or {})", spells(one, other), spells(other, one))
}

impl Generator {
    fn pick(&mut self, choices: &[&'static str]) -> &'static str {
        choices.choose(&mut self.0).expect("there are choices")
    }

    fn records(&mut self) -> Vec<Row> {
        let records: Vec<_> = (0..self.0.random_range(1..14))
            .map(|index| {
                let [id, oid, n, tag] = [(); 4].map(|()| self.pick(JSON));
                let value = match self.0.random_range(0..10) {
                    0 if index > 0 => String::new(),
                    1 if index > 0 => format!(r#"{{"id":{id}}}"#),
                    _ => format!(r#"{{"id": {id}, "oid": {oid}, "o": {{"n": {n}}}, "tags": [{n}, {tag}]}}"#),
                };
                (self.pick(KEYS), value)
            })
            .collect();
        let mut rows = rows(records.iter().map(|(key, value)| (*key, value.as_str())));
        for row in &mut rows {
            row.timestamp_ms = self.0.random_bool(0.9).then(|| FIRST_MS + self.0.random_range(0..4) * DAY_MS);
        }
        rows
    }

    /// `table` is a qualifier with its dot, or empty.
    fn scalar(&mut self, table: &str) -> String {
        self.pick(&[
            "@key",
            "@key",
            "@id",
            "@id",
            "@oid",
            "@offset",
            "@partition",
            "(@id)",
            "+@key",
            "@id + 0",
            "@value->>'id'",
            "json_extract(@value, '$.o.n')",
            "@value->>'$.tags[#-1]'",
            "cast(@id as text)",
            "cast(@key as integer)",
            "coalesce(@id, @oid)",
            "@key collate nocase",
            "case @id when 2 then @key else @oid end",
        ])
        .replace('@', table)
    }

    fn condition(&mut self, table: &str) -> String {
        let scalar = self.scalar(table);
        let [one, other] = [(); 2].map(|()| self.pick(CONSTANTS));
        let operator = self.pick(OPERATORS);
        let not = self.pick(&["", "", "not"]);
        match self.0.random_range(0..14) {
            0 => format!("{scalar} {not} in ({one}, {other})"),
            1 => format!("{scalar} {not} between {one} and {other}"),
            2 => format!("{scalar} {not} in (select {} from u)", self.scalar("")),
            3 => format!("{scalar} in (select {one})"),
            4 => format!(
                "{table}{}",
                self.pick(&[
                    "key like 'a%'",
                    "key glob '*7'",
                    "value like '%\": 2,%'",
                    "value like '%u0041%'"
                ])
            ),
            5 => format!("{table}timestamp {operator} {}", self.pick(TIMES)),
            6 => format!("{table}timestamp {not} in (select {})", self.pick(TIMES)),
            7 | 8 => format!(
                "{not} ({} {} {})",
                self.condition(table),
                self.pick(&["and", "or"]),
                self.condition(table)
            ),
            9 => format!("{scalar} {operator} {}", self.scalar(table)),
            10 => format!("({table}id, {table}key) {operator} ({one}, {other})"),
            11 => format!("{one} {operator} {scalar}"),
            _ => format!("{scalar} {operator} {one}"),
        }
    }

    fn source(&mut self) -> String {
        let topic = self.pick(&["t", "u"]);
        match self.0.random_range(0..9) {
            0 => format!("(select {COLUMNS} from {topic} where {})", self.condition("")),
            1 => format!("(select {COLUMNS}, max(offset * 3 + partition) from {topic} group by key)"),
            2 => format!("(select {COLUMNS} from t union all select {COLUMNS} from u)"),
            3 => "common".to_owned(),
            _ => topic.to_owned(),
        }
    }

    fn link(&mut self, left: &str, right: &str) -> String {
        let one = self.scalar(left);
        let other = self.scalar(right);
        let equality = format!("«{one} = {other}¦{}»", joined(&one, &other));
        match self.0.random_range(0..8) {
            0 => format!("({equality} or {})", self.condition(left)),
            1 => format!("{equality} and {}", self.condition(right)),
            2 => format!("{one} < {other}"),
            3 => format!("{equality} and {left}timestamp >= {right}timestamp"),
            _ => equality,
        }
    }

    fn statement(&mut self) -> String {
        let [a, b] = [(); 2].map(|()| self.source());
        let join = self.pick(JOINS);
        let link = self.link("a.", "b.");
        let pair = "a.partition, a.offset, quote(a.id), b.partition, b.offset, quote(b.key)";
        let select = match self.0.random_range(0..17) {
            0 | 1 => {
                format!("select offset, quote({}) from {a} where {}", self.scalar(""), self.condition(""))
            }
            2 | 3 => format!("select {pair} from {a} a {join} {b} b on {link}"),
            4 => format!("select {pair} from {a} a, {b} b where {link} and {}", self.condition("b.")),
            5 => format!(
                "select {pair}, c.offset from {a} a {join} {b} b on {link} {} u c on {}",
                self.pick(JOINS),
                self.link("c.", "b.")
            ),
            6 => format!(
                "select key from {a} a where {} exists (select 1 from {b} b where {link})",
                self.pick(&["", "not"])
            ),
            7 => format!("select key, (select count(*) from {b} b where {link}) from {a} a"),
            8 => format!(
                "select upper(key) as id, count(*) filter (where {}) from {a} where {} group by 1",
                self.condition(""),
                self.condition("")
            ),
            9 => format!(
                "select * from (select * from (select {COLUMNS} from {a}) a {join} common b on {link})"
            ),
            10 => {
                let id = if join == "right join" { "b.id" } else { "coalesce(a.id, b.id)" };
                let natural = self.pick(&["", "natural"]);
                let using = if natural.is_empty() { "using (id)" } else { "" };
                format!(
                    "select «*, typeof(id)¦{id}, x, y, typeof({id})» from (select {} as id, offset x from {a}) a «{natural}¦» {join} \
                     (select id, offset y from {b}) b «{using}¦on {}»",
                    self.pick(&["key", "id", "offset"]),
                    joined("a.id", "b.id")
                )
            }
            11 => format!(
                "select json_object('o', value->'o', 't', json_extract(value, '$.tags'), 's', value->>'o'), value->'tags'->>-1, rank() over (partition by key order by {}) from {a}",
                self.scalar("")
            ),
            13 => format!(
                "select a.offset, b.key, c.offset from t a {join} (u b {} t c on «b.id = c.key¦{}») on «a.id = b.key¦{}»",
                self.pick(JOINS),
                joined("b.id", "c.key"),
                joined("a.id", "b.key")
            ),
            12 => format!(
                "select a.key, e.key, b.offset from {a} a, json_each(a.value->'tags') e left join {b} b on «b.key = e.value¦{}»",
                joined("b.key", "e.value")
            ),
            15 => format!("select offset from {a} where {} order by offset desc limit 3", self.condition("")),
            16 => format!(
                "select {} from {a}",
                self.pick(&["count(*)", "min(offset)", "max(offset)", "count(key)"])
            ),
            _ => format!(
                "select timestamp from {a} where {} {} select key from {b}",
                self.condition(""),
                self.pick(&["union", "except"])
            ),
        };
        if !select.contains("common") {
            return select;
        }
        format!(
            "with common as {} (select {COLUMNS} from u) {select}",
            self.pick(&["", "materialized", "not materialized"])
        )
    }
}

/// Keeps the first or the second part of each `«a¦b»`.
fn variant(statement: &str, is_reference: bool) -> String {
    let dropped = if is_reference { 1 } else { 2 };
    statement
        .split(['«', '¦', '»'])
        .enumerate()
        .filter(|(index, _)| index % 3 != dropped)
        .map(|(_, part)| part)
        .collect()
}

fn plain_tables(topics: &Memory) -> rusqlite::Result<Connection> {
    let connection = Connection::open_in_memory()?;
    connection.execute_batch("pragma automatic_index = off")?;
    for (name, rows) in &topics.topics {
        connection.execute_batch(&format!("create table {name}(partition integer, offset integer, timestamp text, key text, value text, id, oid)"))?;
        let insert = format!(
            "insert into {name} values (?1, ?2, strftime('%F %H:%M:%f', ?3 / 1000, 'unixepoch'), ?4, ?5, ?5->>'id', ?5->>'oid')"
        );
        for row in rows {
            let [key, value] = [&row.key, &row.value]
                .map(|part| part.as_deref().map(|it| String::from_utf8_lossy(it).into_owned()));
            connection
                .execute(&insert, (row.partition, row.offset.cast_signed(), row.timestamp_ms, key, value))?;
        }
    }
    Ok(connection)
}

fn reference(connection: &Connection, sql: &str) -> Result<Vec<String>, BoxError> {
    let mut statement = connection.prepare(sql)?;
    let count = statement.column_count();
    let mut rows = statement.query([])?;
    let mut lines = Lines::default();
    while let Some(row) = rows.next()? {
        lines.row(
            &(0..count)
                .map(|index| row.get_ref(index).map(ResultValue::Sql))
                .collect::<Result<Vec<_>, _>>()?,
        )?;
    }
    Ok(lines.0)
}

#[test]
#[ignore = "slow; see .ci/test-tiers"]
fn generated_statements_agree_with_plain_sqlite() {
    let setting = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let seeds =
        setting("VLTAVA_SEED").map_or(0..setting("VLTAVA_SEEDS").unwrap_or(40), |seed| seed..seed + 1);
    let mut differences = Vec::new();
    let mut with_rows = 0;
    for seed in seeds.clone() {
        let mut generator = Generator(StdRng::seed_from_u64(seed));
        let topics = Fixture::new([("t", generator.records()), ("u", generator.records())]);
        let plain = plain_tables(&topics.1).unwrap();
        for _ in 0..STATEMENTS_PER_SEED {
            let statement = generator.statement();
            let sql = variant(&statement, false);
            let mut expected = reference(&plain, &variant(&statement, true))
                .unwrap_or_else(|error| panic!("seed {seed}: {statement}: {error}"));
            let mut actual = Lines::default();
            let error = topics.0.run(&sql, &mut actual).err();
            expected.sort();
            actual.0.sort();
            with_rows += usize::from(!expected.is_empty());
            if error.is_some() || actual.0 != expected {
                differences.push(format!(
                    "seed {seed}: {sql}\n  SQLite: {expected:?}\n  query:  {:?} {error:?}",
                    actual.0
                ));
            }
        }
    }
    differences.sort_by_key(String::len);
    assert!(
        differences.is_empty(),
        "{} differences:\n{}",
        differences.len(),
        differences[..differences.len().min(12)].join("\n")
    );
    assert!(with_rows > seeds.count() * STATEMENTS_PER_SEED / 4, "only {with_rows} statements returned rows");
}
