//! Property: operations on a generated table have the effect of plain SQL on its twin, or they become dead letters.
//!
//! The twin has exact types where the table has some that round. `SQL_SEEDS=7..8` repeats one run.

use rand::prelude::*;
use scatterhoard_client::cache::DataSource;
use scatterhoard_writes::{Counter, Map, SqlSink, SqlSource, Value};
use serde_json::Value as Document;

use crate::application::{Application, row, seeds};

const STEPS_COUNT: usize = 40;
const ROWS_COUNT: i64 = 5;

/// A type of a column. In its expressions, `@` is the column or the literal.
#[derive(Clone, Copy)]
struct Type {
    declared: &'static str,
    of_twin: &'static str,
    compared: &'static str,
    /// Separated by `|`. The first one can be the default. Those that start with `!` may be rejected.
    texts: &'static str,
}

const fn plain(declared: &'static str, texts: &'static str) -> Type {
    Type { declared, of_twin: declared, compared: "@", texts }
}

const fn exact(declared: &'static str, compared: &'static str, texts: &'static str) -> Type {
    Type { declared, of_twin: "numeric", compared, texts }
}

const COMMON: [Type; 5] = [
    plain("text", "a||it's ? $1|NULL|é\\"),
    plain("integer", "7|-2147483648|2147483648"),
    plain("date", "2026-06-01|2026-02-30"),
    plain("uuid", "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11|A0EEBC999C0B4EF8BB6D6BB9BD380A12|x"),
    plain("timestamptz", "2026-06-01T12:00:00Z|2026-06-01 12:00:00.5 +0200"),
];

const OF_POSTGRES: [Type; 10] = [
    exact("numeric(6,2)", "@::numeric(20,6)", "19.99|-0.5|!1.005|!100000"),
    exact("money", "@::numeric::numeric(20,6)", "19.99|3|!1.005"),
    exact("real", "@::text::numeric(20,6)", "0.5|19.99|!16777217"),
    Type { of_twin: "text", ..plain("varchar(3)", "abc|é|!abcd|!abc  ") },
    Type {
        declared: "timestamp",
        of_twin: "timestamptz",
        compared: "@::timestamptz",
        texts: "2026-06-01 12:00|2026-06-01T12:00:00Z|2026-06-01 12:00:00 UTC|June 1, 2026 1:00 PM|\
                2026-06-01 12:00:00-00:00|!2026-06-01T12:00:00+02:00|!2026-06-01 12:00:00 -0200|\
                !2026-06-01T12:00+02|!2026-06-01 12:00 Europe/Berlin|!20260601T120000+0200|\
                !20260601 1200-05|!2026-06-01+02",
    },
    Type {
        declared: "date",
        of_twin: "timestamptz",
        compared: "@::timestamptz",
        texts: "2026-06-01|2026-06-02 00:00|!2026-06-01 12:00|!2026-06-01 00:00 EST",
    },
    Type { declared: "time", of_twin: "timetz", compared: "@::timetz", texts: "12:00|!12:00+02" },
    Type {
        declared: "tsrange",
        of_twin: "tstzrange",
        compared: "lower(@)::timestamptz",
        texts: "[2026-06-01,2026-06-02)|empty|(-infinity,)|![2026-06-01 12:00+02,)",
    },
    plain("inet", "192.0.2.1|::1|x"),
    plain("integer[]", "{1,2}|{}|{a}"),
];

const OF_MYSQL: [Type; 15] = [
    plain("varchar(20)", "a||it's|NULL|é\\"),
    plain("integer", "7|-2147483648|2147483648"),
    plain("date", "2026-06-01|0000-00-00|!2026-02-30|!26-06-01"),
    rounding("integer", "7|!7.5|!1e1|!7x"),
    rounding("bigint unsigned", "7|18446744073709551615|!-1"),
    rounding("decimal(6,2)", "19.99|-0.5|!1.005|!100000"),
    Type {
        compared: "CAST(CAST(@ AS CHAR) AS DECIMAL(30,6))",
        ..rounding("float", "0.5|19.99|!16777217")
    },
    rounding("double(6,2)", "0.5|!1.005"),
    rounding("year", "2026|!26"),
    Type { of_twin: "varchar(9)", ..plain("varchar(3)", "abc|é|!abcd|!abc  ") },
    Type { of_twin: "varchar(9)", ..plain("char(3)", "abc|é|!a ") },
    Type { of_twin: "varbinary(9)", ..plain("binary(2)", "ab|!a") },
    Type { of_twin: "varchar(9)", ..plain("enum('b','1')", "b|1|!2|!c") },
    Type {
        of_twin: "datetime",
        compared: "CAST(@ AS DATETIME)",
        ..plain("date", "2026-06-01|!2026-06-01 12:00")
    },
    plain(
        "datetime(1)",
        "2026-06-01 12:00:00|2026-06-01T12:00:00.5|2026-06-02|!2026-06-01 12:00:00+02:00",
    ),
];

const fn rounding(declared: &'static str, texts: &'static str) -> Type {
    Type { declared, of_twin: "decimal(30,6)", compared: "CAST(@ AS DECIMAL(30,6))", texts }
}

const COUNTERS: [Type; 5] = [
    plain("bigint", "0|100"),
    plain("integer", "0|100"),
    plain("numeric(20,2)", "10.50|-0.25"),
    plain("double precision", "0.5|100"),
    exact("real", "@::float8", "3|16777216"),
];

/// Names of columns, with their texts.
type Columns = Vec<(String, Option<&'static str>)>;

#[derive(Debug)]
enum Operation {
    Put(Columns),
    Update(Columns),
    /// Adds 1, with these initial values.
    AddOrInsert(Columns),
    Add(i64),
    Multiply(i64),
    Merge(i64),
    Delete,
}

struct Run<'a> {
    app: &'a Application,
    sink: &'a SqlSink,
    rng: StdRng,
    table: String,
    counter: Type,
    values: Vec<Type>,
    /// A policy shows this row, but allows no change of it.
    protected_id: Option<i64>,
    history: Vec<String>,
}

fn literal(text: Option<&str>) -> String {
    let quoted = |text: &str| format!("'{}'", text.trim_start_matches('!').replace('\'', "''"));
    text.map_or("NULL".to_owned(), quoted)
}

impl<'a> Run<'a> {
    fn new(app: &'a Application, sink: &'a SqlSink, seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let own = if app.is_postgres() { &OF_POSTGRES[..] } else { &[] };
        let types = if app.is_mysql() { OF_MYSQL.to_vec() } else { [&COMMON, own].concat() };
        let values = (0..3).map(|_| types[rng.random_range(0..types.len())]).collect();
        let counter = COUNTERS[rng.random_range(0..4 + usize::from(app.is_postgres()))];
        let table = format!("t{seed}");
        Self { app, sink, rng, table, counter, values, protected_id: None, history: Vec::new() }
    }

    fn pick(&mut self, texts: &'static str) -> &'static str {
        texts.split('|').choose(&mut self.rng).expect("not empty")
    }

    async fn create_tables(&mut self) {
        let start = self.pick(self.counter.texts);
        let check = self.pick("|CHECK (n > -3)");
        let document = self.pick("NULL|'{}'|'null'|'{\"a\":1}'");
        // MySQL takes only an expression.
        let document =
            if self.app.is_mysql() { format!("({document})") } else { document.to_owned() };
        let mut columns = vec![
            ("n".to_owned(), self.counter, format!("DEFAULT {start} {check}")),
            ("doc".to_owned(), plain("jsonb", ""), format!("DEFAULT {document}")),
        ];
        for (index, column) in self.values.clone().into_iter().enumerate() {
            let rule = self.pick("||DEFAULT @|NOT NULL DEFAULT @|NOT NULL");
            let default = literal(column.texts.split('|').next());
            columns.push((format!("v{index}"), column, rule.replace('@', &default)));
        }
        let list = |name_of: fn(&Type) -> &str| {
            let columns =
                columns.iter().map(|(name, it, rule)| format!("{name} {} {rule}", name_of(it)));
            columns.collect::<Vec<_>>().join(", ")
        };
        let mut sql = format!(
            "CREATE TABLE @ (id bigint, {}); CREATE TABLE @_twin (id bigint, {}); \
             CREATE UNIQUE INDEX @_key ON @ (id) {};",
            list(|it| it.declared),
            list(|it| it.of_twin),
            self.pick(if self.app.is_mysql() { "" } else { "|||WHERE id >= 0" }),
        );
        if self.app.is_postgres() && self.rng.random_bool(0.25) {
            sql += "CREATE TRIGGER quiet BEFORE UPDATE ON @ FOR EACH ROW \
                    EXECUTE FUNCTION suppress_redundant_updates_trigger();";
        }
        if self.app.is_postgres() && self.rng.random_bool(0.25) {
            self.protected_id = Some(0);
            sql += "ALTER TABLE @ ENABLE ROW LEVEL SECURITY; CREATE POLICY a ON @ USING (id > 0) WITH CHECK (true); \
                    CREATE POLICY b ON @ FOR SELECT USING (true);";
        }
        self.app.run(&sql.replace('@', &self.table)).await;
        self.history.push(sql);
    }

    fn operation(&mut self) -> Operation {
        match self.rng.random_range(0..14) {
            kind @ (0..5 | 10..) => {
                let mut columns = Vec::new();
                for (index, column) in self.values.clone().into_iter().enumerate() {
                    let text = self.rng.random_bool(0.9).then(|| self.pick(column.texts));
                    columns.extend(self.rng.random_bool(0.6).then(|| (format!("v{index}"), text)));
                }
                match kind {
                    10 => Operation::Update(columns),
                    11.. => Operation::AddOrInsert(columns),
                    _ => Operation::Put(columns),
                }
            }
            5..7 => Operation::Add(self.rng.random_range(-4..9)),
            7 => Operation::Multiply(self.rng.random_range(0..3)),
            8 => Operation::Merge(self.rng.random_range(0..3)),
            _ => Operation::Delete,
        }
    }

    /// Returns false if the database rejects the statement.
    async fn apply_to_twin(&self, id: i64, operation: &Operation) -> bool {
        let twin = format!("{}_twin", self.table);
        let update = |list: String| format!("UPDATE {twin} SET {list} WHERE id = {id}");
        let sql = match operation {
            Operation::Put(columns)
            | Operation::Update(columns)
            | Operation::AddOrInsert(columns) => {
                let names: String = columns.iter().flat_map(|(name, _)| [", ", name]).collect();
                let values: String =
                    columns.iter().map(|it| ", ".to_owned() + &literal(it.1)).collect();
                let insert = format!("INSERT INTO {twin} (id{names}) VALUES ({id}{values})");
                let add = update("n = n + 1".to_owned());
                match (operation, &*self.app.select("id", &format!("{twin} WHERE id = {id}")).await)
                {
                    (Operation::Put(_), "") => insert,
                    (Operation::AddOrInsert(_), "") => format!("{insert}; {add}"),
                    (Operation::AddOrInsert(_), _) => add,
                    _ => update(columns.iter().fold("n = n".to_owned(), |list, (name, text)| {
                        format!("{list}, {name} = {}", literal(*text))
                    })),
                }
            }
            Operation::Add(amount) => update(format!("n = n + {amount}")),
            Operation::Multiply(factor) => update(format!("n = n * {factor}")),
            Operation::Merge(number) => {
                let (old, new) =
                    ("COALESCE(NULLIF(doc, 'null'), '{}')", format!("'{{\"k\":{number}}}'"));
                update(match self.app.is_postgres() {
                    true => format!("doc = {old} || {new}"),
                    false if self.app.is_mysql() => format!("doc = JSON_MERGE_PATCH({old}, {new})"),
                    false => format!("doc = json_patch({old}, {new})"),
                })
            }
            Operation::Delete => format!("DELETE FROM {twin} WHERE id = {id}"),
        };
        self.app.try_run(&sql).await.is_ok()
    }

    async fn send(&self, id: i64, operation: &Operation) {
        let writes = &self.app.writes;
        let counter = Counter::new(self.table.clone(), "n").row("id", id).with_group(0);
        let map = Map::new(self.table.clone(), "doc").row("id", id).with_group(0);
        let value = |text: Option<&str>| Value::from(text.map(|it| it.trim_start_matches('!')));
        let values =
            |columns: &Columns| columns.clone().into_iter().map(|(name, text)| (name, value(text)));
        let sent = match operation {
            Operation::Put(columns) => writes.put(row(&self.table, id), values(columns)).await,
            Operation::Update(columns) => {
                writes.update(row(&self.table, id), values(columns)).await
            }
            Operation::AddOrInsert(columns) => {
                writes.add(counter.or_insert(values(columns)), 1).await
            }
            Operation::Add(amount) => writes.add(counter, *amount).await,
            Operation::Multiply(factor) => writes.mul(counter, *factor).await,
            Operation::Merge(number) => writes.set_member(map, "k", number).await,
            Operation::Delete => writes.delete(row(&self.table, id)).await,
        };
        sent.expect("accepted");
    }

    /// An operation that may be rejected gets a batch of its own, because a dead letter has all operations of its row.
    async fn step(&mut self) -> Result<(), String> {
        let id = self.rng.random_range(0..ROWS_COUNT);
        let operation = self.operation();
        self.history.push(format!("{id}: {operation:?}"));
        // Under row-level security, a missing row may be a hidden one.
        let may_be_hidden = self.protected_id.is_some()
            && self
                .app
                .select("id", &format!("{}_twin WHERE id = {id}", self.table))
                .await
                .is_empty();
        let may_be_rejected = self.protected_id == Some(id)
            || may_be_hidden
            || match &operation {
                Operation::AddOrInsert(_) if self.counter.declared == "real" => true,
                Operation::Put(columns)
                | Operation::Update(columns)
                | Operation::AddOrInsert(columns) => {
                    columns.iter().flat_map(|it| it.1).any(|it| it.starts_with('!'))
                }
                Operation::Add(_) | Operation::Multiply(_) => self.counter.declared == "real",
                Operation::Merge(_) | Operation::Delete => false,
            };
        if !may_be_rejected && self.apply_to_twin(id, &operation).await {
            self.send(id, &operation).await;
            return Ok(());
        }
        self.write_valid().await?;
        self.send(id, &operation).await;
        let is_rejected = self.app.flush(self.sink, &self.table).await.rejected_rows > 0;
        // Without a row, only plain SQL still parses each literal.
        let is_void = matches!(operation, Operation::Update(_)) && self.load(id).await?.is_none();
        if !is_rejected && !is_void && !self.apply_to_twin(id, &operation).await {
            return Err("plain SQL rejects the operation".to_owned());
        }
        self.compare().await
    }

    /// Writes the pending operations. Loads must not show when that happens.
    async fn write_valid(&mut self) -> Result<(), String> {
        let id = self.rng.random_range(0..ROWS_COUNT);
        let before = self.load(id).await;
        if self.app.flush(self.sink, &self.table).await.rejected_rows > 0 {
            let error = self.app.cluster.statistics().swap_remove(0).last_error;
            return Err(format!("a valid operation was rejected: {error:?}"));
        }
        let after = self.load(id).await;
        if before != after || after.is_err() {
            return Err(format!("row {id} was loaded as {before:?}, and written as {after:?}"));
        }
        self.compare().await
    }

    async fn load(&self, id: i64) -> Result<Option<(Option<f64>, Document)>, String> {
        let table = self.table.clone();
        let source = SqlSource::new(self.sink.clone(), move |&id: &i64| Ok(row(&table, id)));
        let source = source.with_pending(&self.app.writes);
        let loaded: Option<Document> = source.load(&id).await.map_err(|it| it.to_string())?;
        Ok(loaded.map(|it| (it["n"].as_f64(), it["doc"].clone())))
    }

    async fn compare(&self) -> Result<(), String> {
        // Without the addition, a product could be -0.
        let mut columns = vec![self.counter.compared.replace('@', "(n + 0)")];
        // MariaDB keeps the spaces of a document.
        columns.push(if self.app.is_mysql() { "JSON_EXTRACT(doc, '$')" } else { "doc" }.to_owned());
        columns.extend(
            (0..).zip(&self.values).map(|(at, it)| it.compared.replace('@', &format!("v{at}"))),
        );
        let text = columns.iter().fold("id".to_owned(), |text, column| {
            format!("{text} || '|' || COALESCE(CAST({column} AS TEXT), '-')")
        });
        let written = self.app.select(&text, &format!("{} ORDER BY id", self.table)).await;
        let expected = self.app.select(&text, &format!("{}_twin ORDER BY id", self.table)).await;
        if written == expected { Ok(()) } else { Err(format!("{written} instead of {expected}")) }
    }

    async fn run(&mut self) -> Result<(), String> {
        self.create_tables().await;
        for _ in 0..STEPS_COUNT {
            self.step().await?;
        }
        self.write_valid().await
    }
}

async fn check(app: &Application, sink: &SqlSink) {
    let mut failures = Vec::new();
    for seed in seeds(40) {
        app.cluster.lose_buckets();
        let mut run = Run::new(app, sink, seed);
        if let Err(error) = run.run().await {
            println!("seed {seed}: {:#?}", run.history);
            failures.push(format!("SQL_SEEDS={seed}..{}: {error}", seed + 1));
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

#[tokio::test]
async fn a_table_of_postgresql_equals_its_twin() {
    let role = "CREATE ROLE worker; GRANT ALL ON ALL TABLES IN SCHEMA public TO worker; \
                ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO worker";
    let app = Application::postgres(role).await;
    check(&app, &app.connect("options[role]=worker").await).await;
}

#[tokio::test]
async fn a_table_of_sqlite_equals_its_twin() {
    let app = Application::sqlite("").await;
    check(&app, &app.sink).await;
}

#[tokio::test]
async fn a_table_of_mysql_equals_its_twin() {
    let app = Application::mysql("").await;
    check(&app, &app.sink).await;
}
