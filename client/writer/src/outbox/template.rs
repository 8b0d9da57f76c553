//! Templates of keys and tags: literal text, with columns in `${…}`. Pure.

use anyhow::{Context as _, Result, bail, ensure};
use xxhash_rust::xxh3::xxh3_64;

/// SQLite limits the depth of an expression to 1,000, and each byte can be a term.
const TEMPLATE_BYTES_MAX: usize = 900;

/// In the order of invalidation: a tagged value may be built from cached keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Kind {
    Key,
    Prefix,
    Tag,
}

impl Kind {
    pub(super) const ALL: [Self; 3] = [Self::Key, Self::Prefix, Self::Tag];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Prefix => "prefix",
            Self::Tag => "tag",
        }
    }
}

/// A hash of table, kind and text. Installed triggers contain it, so it must never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TemplateId(pub(super) i64);

#[derive(Clone, Debug)]
pub(super) struct Template {
    pub(super) id: TemplateId,
    pub(super) kind: Kind,
    pub(super) text: String,
    /// The text before the first placeholder. Never empty, so no row can name a key of another application.
    pub(super) start: String,
    pub(super) placeholders: Vec<Placeholder>,
}

#[derive(Clone, Debug)]
pub(super) struct Placeholder {
    /// Several are a tuple.
    pub(super) columns: Vec<Column>,
    /// The literal text after it.
    pub(super) suffix: String,
}

#[derive(Clone, Debug)]
pub(super) struct Column {
    pub(super) name: String,
    pub(super) format: Format,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    Plain,
    /// `${id:uuid}`: in lower case, with hyphens.
    Uuid,
    /// `${email:lower}`
    Lower,
}

impl Template {
    pub(super) fn parse(table: &str, kind: Kind, text: &str) -> Result<Self> {
        ensure!(text.len() <= TEMPLATE_BYTES_MAX, "it has more than {TEMPLATE_BYTES_MAX} bytes");
        ensure!(!text.contains('\0'), "it contains NUL");
        let (start, mut rest) = split_literal(text);
        ensure!(!start.is_empty(), "it must begin with literal text, such as \"post:\"");
        let mut placeholders = Vec::new();
        while let Some(inner) = rest.strip_prefix("${") {
            let list = split_unquoted(inner, '}')[0];
            let after = inner.get(list.len() + 1..).context("a ${ has no }")?;
            let columns =
                split_unquoted(list, ',').into_iter().map(Column::parse).collect::<Result<_>>()?;
            let (suffix, next) = split_literal(after);
            placeholders.push(Placeholder { columns, suffix: suffix.to_owned() });
            rest = next;
        }
        let hash = xxh3_64([table, kind.name(), text].join("\0").as_bytes());
        // 53 bits pass tools that hold numbers as floats.
        let id = TemplateId((hash >> 11).cast_signed());
        Ok(Self { id, kind, text: text.to_owned(), start: start.to_owned(), placeholders })
    }

    pub(super) fn is_constant(&self) -> bool {
        self.placeholders.is_empty()
    }

    pub(super) fn columns(&self) -> impl Iterator<Item = &Column> {
        self.placeholders.iter().flat_map(|it| &it.columns)
    }

    pub(super) fn literals(&self) -> impl Iterator<Item = &String> {
        [&self.start].into_iter().chain(self.placeholders.iter().map(|it| &it.suffix))
    }

    /// Returns true if a name has all literal parts, in their places.
    pub(super) fn matches(&self, name: &[u8]) -> bool {
        let Some(mut rest) = name.strip_prefix(self.start.as_bytes()) else { return false };
        let Some((last, others)) = self.placeholders.split_last() else { return rest.is_empty() };
        for suffix in others.iter().map(|it| it.suffix.as_bytes()) {
            match (0..=rest.len()).find_map(|at| rest[at..].strip_prefix(suffix)) {
                Some(after) => rest = after,
                None => return false,
            }
        }
        rest.ends_with(last.suffix.as_bytes())
    }
}

impl Column {
    fn parse(text: &str) -> Result<Self> {
        let parts = split_unquoted(text, ':');
        let format = match parts[1..] {
            [] => Format::Plain,
            [format] if format.trim() == "uuid" => Format::Uuid,
            [format] if format.trim() == "lower" => Format::Lower,
            _ => bail!("{text:?} has an unknown format; there are only :uuid and :lower"),
        };
        Ok(Self { name: parse_name(parts[0])?, format })
    }
}

fn split_literal(text: &str) -> (&str, &str) {
    text.split_at(text.find("${").unwrap_or(text.len()))
}

/// Splits at each separator outside of names in double quotes. A quote in the middle of a plain name is a character of it.
pub(super) fn split_unquoted(text: &str, separator: char) -> Vec<&str> {
    let mut is_quoted = false;
    let mut can_open = true;
    let is_separator = |it: char| {
        if it == '"' && (is_quoted || can_open) {
            is_quoted = !is_quoted;
            can_open = true;
        } else if !it.is_whitespace() {
            can_open = it == separator || it == ',';
        }
        it == separator && !is_quoted
    };
    text.split(is_separator).collect()
}

/// The name of a schema, table or column, with or without the double quotes of SQL.
pub(super) fn parse_name(text: &str) -> Result<String> {
    let text = text.trim();
    let inner = text.strip_prefix('"').and_then(|it| it.strip_suffix('"'));
    let name = inner.map_or_else(|| text.to_owned(), |it| it.replace("\"\"", "\""));
    ensure!(!name.is_empty(), "a name is empty");
    ensure!(!name.contains('\0'), "a name contains NUL");
    Ok(name)
}
