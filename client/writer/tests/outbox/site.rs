//! A database, a node and the file of an outbox.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Duration;
use std::{env, fs};

use anyhow::ensure;
use redis::FromRedisValue;
use scatterhoard_launch::mysql::MySql;
use scatterhoard_launch::postgres::Postgres;
use scatterhoard_launch::{PortBlock, Process, Server, hoard, http, retry, wait_ready, wait_until};
use scatterhoard_writes::{PlainSql, SqlOptions, Value};
use tokio::runtime::Runtime;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
pub(crate) const WRITER: &str = env!("CARGO_BIN_EXE_hoard-writer");
pub(crate) const OUTBOX: &str = "scatterhoard_outbox_cache";

/// Only the statements of the tests find the outbox without its schema.
const SEARCH_PATH: &str = "public,scatterhoard_outbox";

pub(crate) const POSTS: &str =
    "CREATE TABLE posts (id integer PRIMARY KEY, slug text UNIQUE, likes integer);
    INSERT INTO posts VALUES (1, 'a', 0), (2, 'b', 0), (3, 'c', 0);";
pub(crate) const BY_ID: &str =
    "[tables.posts]\nkeys = ['post:${id}']\nreset.prefixes = ['post:']\n";

pub(crate) fn hoard_program() -> PathBuf {
    env::var_os("HOARD_BIN").map_or(Path::new(WRITER).with_file_name("hoard"), PathBuf::from)
}

pub(crate) struct Site {
    pub(crate) program: PathBuf,
    pub(crate) node: Server,
    /// The URL for the program.
    pub(crate) url: String,
    sql: PlainSql,
    runtime: Runtime,
    pub(crate) postgres: Option<Postgres>,
    pub(crate) mysql: Option<MySql>,
    ports: PortBlock,
}

impl Site {
    pub(crate) fn both() -> impl Iterator<Item = Self> {
        [Self::sqlite, Self::postgres].into_iter().map(|start| start())
    }

    pub(crate) fn servers() -> impl Iterator<Item = Self> {
        [Self::postgres, Self::mysql].into_iter().map(|start| start())
    }

    pub(crate) fn postgres() -> Self {
        Self::start(Some(Postgres::start()), None)
    }

    pub(crate) fn sqlite() -> Self {
        Self::start(None, None)
    }

    pub(crate) fn mysql() -> Self {
        Self::mysql_with(&[])
    }

    pub(crate) fn mysql_with(flags: &[&str]) -> Self {
        Self::start(None, Some(MySql::start(flags)))
    }

    fn start(postgres: Option<Postgres>, mysql: Option<MySql>) -> Self {
        let ports = PortBlock::reserve();
        let mut node = Server::temporary(&env::temp_dir(), ports.ports(0)).expect("a directory");
        let mut command = hoard::command(&hoard_program(), node.ports);
        command.args(["--fsync", "off"]);
        node.start(command).expect("hoard is built, or HOARD_BIN names it");
        wait_ready([&mut node], hoard::check_ready).expect("the node starts");
        let file = format!("sqlite://{}/app.db?mode=rwc", node.home().display());
        let url =
            postgres.as_ref().map(Postgres::url).or(mysql.as_ref().map(MySql::url)).unwrap_or(file);
        let runtime = Runtime::new().expect("a runtime");
        let path = postgres
            .as_ref()
            .map(|_| format!("&options[search_path]={SEARCH_PATH}"))
            .unwrap_or_default();
        let sql = runtime
            .block_on(PlainSql::connect(&format!("{url}{path}"), SqlOptions::new(), None))
            .expect("connected");
        Self { program: WRITER.into(), node, url, sql, runtime, postgres, mysql, ports }
    }

    #[track_caller]
    pub(crate) fn sql(&self, sql: &str) {
        self.runtime.block_on(self.sql.execute(sql)).expect(sql);
    }

    #[track_caller]
    pub(crate) fn refuses(&self, sql: &str, cause: &str) {
        let error = self.runtime.block_on(self.sql.execute(sql)).expect_err(sql).to_string();
        assert!(error.contains(cause), "no {cause:?} in {error}");
    }

    /// Selects the role of later programs and sessions.
    pub(crate) fn log_in(&mut self, role: &str) {
        let scheme = self.url.split(':').next().unwrap_or_default();
        self.url = format!("{scheme}://{role}@{}", self.url.split_once('@').expect("a role").1);
    }

    pub(crate) fn count(&self, from: &str) -> i64 {
        let rows = self.runtime.block_on(self.sql.fetch(&format!("SELECT count(*) FROM {from}")));
        let Value::Int(count) = rows.expect(from)[0][0] else { panic!("no number") };
        count
    }

    /// Executes a script in a session of PostgreSQL, which stays open.
    pub(crate) fn session(&self, script: &str) -> Process {
        let mut psql = Command::new("psql");
        psql.args(["-Xq", "-v", "ON_ERROR_STOP=1", &self.url])
            .env("PGOPTIONS", format!("-c search_path={SEARCH_PATH}"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut session = Process::spawn(&mut psql).expect("psql is installed");
        send(&mut session, script);
        session
    }

    pub(crate) fn postgres_folder(&self) -> &Path {
        self.url.rsplit_once("host=").expect("a socket").1.as_ref()
    }

    pub(crate) fn postgres_log(&self) -> String {
        fs::read_to_string(self.postgres_folder().with_file_name("log")).expect("readable")
    }

    pub(crate) fn file(&self) -> PathBuf {
        self.node.home().join("outbox.toml")
    }

    /// Without the default repetition, each check ends two seconds earlier.
    pub(crate) fn write_file(&self, tables: &str) {
        let repetition =
            if tables.contains("repeat_after_ms") { "" } else { "repeat_after_ms = 0\n" };
        fs::write(self.file(), format!("name = 'cache'\n{repetition}{tables}")).expect("writable");
    }

    #[track_caller]
    pub(crate) fn install(&self, tables: &str) -> String {
        self.write_file(tables);
        self.succeeds("install")
    }

    /// `NODE` in the line stands for the address of the node.
    fn command(&self, line: &str) -> Command {
        let line = line.replace("NODE", &self.node.ports.listen().to_string());
        let mut command = scatterhoard_launch::command(&self.program);
        command
            .args(line.split_whitespace())
            .args(["--database", &self.url])
            .current_dir(self.node.home());
        command.env("HOARD_WRITER_OUTBOX", self.file());
        command
    }

    pub(crate) fn spawn(&self, line: &str) -> Process {
        Process::spawn(self.command(&format!("outbox {line}")).stdout(Stdio::null()))
            .expect("started")
    }

    fn output(&self, line: &str) -> Output {
        self.command(&format!("outbox {line}")).output().expect("it can be started")
    }

    #[track_caller]
    pub(crate) fn succeeds(&self, line: &str) -> String {
        let output = self.output(line);
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    #[track_caller]
    pub(crate) fn fails(&self, line: &str, cause: &str) {
        self.reports(line, 1, cause);
    }

    #[track_caller]
    pub(crate) fn warns(&self, line: &str, cause: &str) {
        self.reports(line, 0, cause);
    }

    #[track_caller]
    fn reports(&self, line: &str, code: i32, cause: &str) {
        let output = self.output(line);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.code() == Some(code) && error.contains(cause),
            "no {cause:?} in {error}"
        );
    }

    pub(crate) fn relay(&self) -> Server {
        self.writer(1, "outbox run --nodes NODE")
    }

    /// `number`: selects its port, from 1.
    pub(crate) fn writer(&self, number: usize, line: &str) -> Server {
        let mut writer =
            Server::temporary(&env::temp_dir(), self.ports.ports(number)).expect("a directory");
        writer
            .start(self.command(&format!("{line} --http {}", writer.ports.http())))
            .expect("started");
        wait_ready([&mut writer], |ports| Ok(http::get(ports[0].http(), "/health").map(drop)?))
            .expect("it runs");
        writer
    }

    pub(crate) fn call<T: FromRedisValue>(&self, words: &[&str]) -> T {
        let client =
            redis::Client::open(format!("redis://{}", self.node.ports.listen())).expect("a URL");
        redis::cmd(words[0])
            .arg(&words[1..])
            .query(&mut client.get_connection().expect("connected"))
            .expect("a reply")
    }

    /// Each value has its own key with `#` in front as a tag.
    pub(crate) fn cache(&self, keys: &[&str]) {
        keys.iter()
            .for_each(|key| self.call(&["HOARD.SET", key, "old", "TAGS", "1", &format!("#{key}")]));
    }

    pub(crate) fn cached<'a>(&self, keys: &[&'a str]) -> Vec<&'a str> {
        keys.iter().copied().filter(|key| self.call(&["EXISTS", key])).collect()
    }

    #[track_caller]
    pub(crate) fn wait_until_relayed(&self) {
        wait_until("the outbox is empty", TIMEOUT, || self.count(OUTBOX) == 0);
    }

    #[track_caller]
    pub(crate) fn wait_until_removed(&self, key: &str) {
        wait_until(key, TIMEOUT, || self.cached(&[key]).is_empty());
    }

    #[track_caller]
    pub(crate) fn check(&self, sql: &str, removed: &[&str], kept: &[&str]) {
        let keys = [removed, kept].concat();
        self.wait_until_relayed();
        self.cache(&keys);
        self.sql(sql);
        self.wait_until_relayed();
        assert_eq!(self.cached(&keys), kept, "{}: {sql}", self.url);
    }
}

/// Executes a script in a session, and waits for its end.
pub(crate) fn send(session: &mut Process, script: &str) {
    writeln!(session.stdin.as_mut().expect("a pipe"), "{script}\n\\echo done").expect("it runs");
    let mut lines = BufReader::new(session.stdout.as_mut().expect("a pipe")).lines();
    assert!(lines.any(|line| line.expect("text") == "done"), "{script}");
}

#[track_caller]
pub(crate) fn wait_for_page(writer: &Server, path: &str, status: u16, text: &str) {
    let found = retry(TIMEOUT, || {
        let page = http::get(writer.ports.http(), path)?;
        ensure!(
            page.status == status && page.body.contains(text),
            "{page:?}\n{}",
            writer.log_tail()
        );
        Ok(())
    });
    found.expect(text);
}

#[track_caller]
pub(crate) fn wait_for_log(writer: &Server, text: &str) {
    wait_until(text, TIMEOUT, || writer.log().contains(text));
}

/// Inserts posts with these ids.
pub(crate) fn insert_posts(first: u32, last: u32) -> String {
    format!(
        "WITH RECURSIVE n (id) AS (SELECT {first} UNION ALL SELECT id + 1 FROM n WHERE id < {last}) INSERT INTO posts (id) SELECT id FROM n;"
    )
}
