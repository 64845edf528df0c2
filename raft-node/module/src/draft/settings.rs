//! Reads and changes single values of `module.toml`. Comments, order and macros stay as they are.

use core::fmt;

use toml_edit::{ArrayOfTables, Document, DocumentMut, Item, Table, TableLike, Value};

/// The keys whose values are written without quotation marks.
const NUMBERS: [&str; 5] = ["port", "maxloop", "at_least", "at_most", "fall"];

/// A table of `module.toml`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TablePath {
    /// The keys before the first table.
    Root,
    /// `[name]`
    Named(&'static str),
    /// One `[[name]]`, counted from 0.
    Listed(&'static str, usize),
}

impl TablePath {
    /// A key of this table.
    #[must_use]
    pub fn key(self, name: &str) -> Key {
        Key { table: self, name: name.into() }
    }
}

/// The place of a value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Key {
    /// Its table.
    pub table: TablePath,
    /// Its name there.
    pub name: String,
}

/// `service.0.port`
impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.table {
            TablePath::Root => f.write_str(&self.name),
            TablePath::Named(table) => write!(f, "{table}.{}", self.name),
            TablePath::Listed(list, index) => write!(f, "{list}.{index}.{}", self.name),
        }
    }
}

/// A `module.toml` that is valid TOML. A change to something that is not a table has no effect.
#[derive(Clone, Debug)]
pub struct SettingsText(Document<String>);

impl Default for SettingsText {
    fn default() -> Self {
        Self::parse("").expect("an empty text is valid TOML")
    }
}

impl SettingsText {
    /// `None` if the text has a syntax error.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        Document::parse(text.to_owned()).ok().map(Self)
    }

    /// The whole text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        self.0.raw()
    }

    /// The tables of a list.
    #[must_use]
    pub fn list(&self, name: &'static str) -> Vec<TablePath> {
        (0..)
            .map(|index| TablePath::Listed(name, index))
            .take_while(|path| self.table(*path).is_some())
            .collect()
    }

    /// The keys of a table.
    #[must_use]
    pub fn keys(&self, path: TablePath) -> Vec<Key> {
        self.table(path).into_iter().flat_map(TableLike::iter).map(|(name, _)| path.key(name)).collect()
    }

    /// A value as it is written, without its quotation marks.
    #[must_use]
    pub fn get(&self, key: &Key) -> Option<&str> {
        let value = self.value(key)?;
        value.as_str().or_else(|| self.as_str().get(value.span()?))
    }

    /// The texts and numbers of a list. A single one counts as a list of one.
    #[must_use]
    pub fn texts(&self, key: &Key) -> Vec<String> {
        let value = self.value(key);
        let items = value.and_then(Value::as_array).into_iter().flatten().chain(value);
        items
            .filter_map(|item| item.as_str().map(Into::into).or_else(|| Some(item.as_integer()?.to_string())))
            .collect()
    }

    /// The line of a value, from 1.
    #[must_use]
    pub fn line(&self, key: &Key) -> Option<u32> {
        let before = self.as_str().get(..self.value(key)?.span()?.start)?;
        (before.matches('\n').count() + 1).try_into().ok()
    }

    /// The comment above a key, on one line.
    #[must_use]
    pub fn comment(&self, key: &Key) -> Option<String> {
        let span = self.table(key.table)?.key(&key.name)?.leaf_decor().prefix()?.span()?;
        let lines = self.as_str().get(span)?.lines().filter_map(|line| line.trim().strip_prefix('#'));
        Some(lines.map(str::trim).collect::<Vec<_>>().join(" ")).filter(|comment| !comment.is_empty())
    }

    /// The definition of the macro, if the whole value is one macro.
    #[must_use]
    pub fn macro_of(&self, key: &Key) -> Option<Key> {
        let name = self.get(key)?.strip_prefix('%')?.strip_suffix('%')?;
        Some(TablePath::Named("macros").key(name)).filter(|key| self.get(key).is_some())
    }

    /// `wanted`, with a number if a table of the list already has that name.
    #[must_use]
    pub fn unused_name(&self, list: &'static str, wanted: &str) -> String {
        let used: Vec<_> =
            self.list(list).into_iter().filter_map(|table| self.get(&table.key("name"))).collect();
        let numbered = (2..used.len() + 2).map(|number| format!("{wanted}{number}"));
        [wanted.to_owned()]
            .into_iter()
            .chain(numbered)
            .find(|name| !used.contains(&name.as_str()))
            .unwrap_or_default()
    }

    /// Sets a value. If it is the address of a virtual IP, the services that name it follow.
    pub fn set(&mut self, key: &Key, text: &str) {
        let followers = self.followers(key);
        self.edit(|document| {
            for key in followers.iter().chain([key]) {
                replace(document, key, value(key, text));
            }
        });
    }

    /// Sets a list of texts.
    pub fn set_texts(&mut self, key: &Key, texts: &[String]) {
        self.edit(|document| replace(document, key, texts.iter().collect()));
    }

    /// Removes a value, if there is one.
    pub fn unset(&mut self, key: &Key) {
        if self.value(key).is_some() {
            self.edit(|document| {
                drop(table_mut(document, key.table).and_then(|table| table.remove(&key.name)))
            });
        }
    }

    /// Appends a table to a list.
    pub fn push(&mut self, list: &'static str, values: &[(&str, &str)]) {
        let entry = |(name, text): &(&str, &str)| {
            ((*name).to_owned(), value(&TablePath::Listed(list, 0).key(name), text))
        };
        let table: Table = values.iter().map(entry).collect();
        self.edit(|document| match document.entry(list).or_insert(ArrayOfTables::new().into()) {
            Item::ArrayOfTables(tables) => tables.push(table),
            Item::Value(Value::Array(tables)) => tables.push(table.into_inline_table()),
            _ => {}
        });
    }

    /// Removes a table from a list, with its comments.
    pub fn remove(&mut self, list: &str, index: usize) {
        self.edit(|document| match document.get_mut(list) {
            Some(Item::ArrayOfTables(tables)) if index < tables.len() => {
                tables.remove(index);
            }
            Some(Item::Value(Value::Array(tables))) if index < tables.len() => {
                tables.remove(index);
            }
            _ => {}
        });
    }

    fn followers(&self, key: &Key) -> Vec<Key> {
        let with_its_value = |list, name| -> Vec<Key> {
            let keys = self.list(list).into_iter().map(|table| table.key(name));
            keys.filter(|other| self.get(other).is_some() && self.get(other) == self.get(key)).collect()
        };
        match &with_its_value("vip", "address")[..] {
            [only] if only == key => with_its_value("service", "vip"),
            _ => Vec::new(),
        }
    }

    fn table(&self, path: TablePath) -> Option<&dyn TableLike> {
        match path {
            TablePath::Root => Some(self.0.as_table()),
            TablePath::Named(name) => self.0.get(name)?.as_table_like(),
            TablePath::Listed(list, index) => self.0.get(list)?.get(index)?.as_table_like(),
        }
    }

    fn value(&self, key: &Key) -> Option<&Value> {
        self.table(key.table)?.get(&key.name)?.as_value()
    }

    /// Parses the result again, because only a parsed document knows the positions of its values.
    fn edit(&mut self, change: impl FnOnce(&mut DocumentMut)) {
        let mut document = self.0.clone().into_mut();
        change(&mut document);
        if let Some(changed) = Self::parse(&document.to_string()) {
            *self = changed;
        }
    }
}

fn replace(document: &mut DocumentMut, key: &Key, mut new: Value) {
    let Some(table) = table_mut(document, key.table) else { return };
    let item = table.entry(&key.name).or_insert(Item::None);
    if let Some(old) = item.as_value() {
        *new.decor_mut() = old.decor().clone();
    }
    *item = new.into();
}

fn table_mut(document: &mut DocumentMut, path: TablePath) -> Option<&mut dyn TableLike> {
    match path {
        TablePath::Root => Some(document.as_table_mut()),
        TablePath::Named(name) => document.entry(name).or_insert(toml_edit::table()).as_table_like_mut(),
        TablePath::Listed(list, index) => document.get_mut(list)?.get_mut(index)?.as_table_like_mut(),
    }
}

fn value(key: &Key, text: &str) -> Value {
    let is_text = matches!(key.table, TablePath::Named("env" | "macros"));
    let flag = text.parse::<bool>().ok().filter(|_| !is_text);
    if let ("private_network" | "failback" | "anywhere", Some(flag)) = (key.name.as_str(), flag) {
        return flag.into();
    }
    if matches!(key.table, TablePath::Listed("service", _)) && key.name == "port" && text.contains(',') {
        return text.split(',').map(|item| value(key, item.trim())).collect();
    }
    let is_number = match key.table {
        TablePath::Named("replicate") => key.name == "port",
        TablePath::Named(table) => table == "weights" || table == "priorities",
        TablePath::Root | TablePath::Listed(..) => NUMBERS.contains(&key.name.as_str()),
    };
    text.parse::<i64>().ok().filter(|_| is_number).map_or_else(|| text.into(), Value::from)
}
