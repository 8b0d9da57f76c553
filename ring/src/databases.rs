//! Settings of the databases: protection from eviction, and the sharded database on the any-key port.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::{ChangeError, ClusterMap, Database, Feature, InvariantError, Sharding};

/// Databases, by their numbers on the any-key port. Its text is a list, such as `0,2`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabaseSet(u16);

/// Text that is no list of databases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected numbers of databases from 0 to 15, such as 0,2 or 1-3; or none")]
#[non_exhaustive]
pub struct InvalidDatabaseSet;

impl DatabaseSet {
    /// No database.
    pub const EMPTY: Self = Self(0);

    /// The set of these numbers.
    ///
    /// # Errors
    /// A number is above 15.
    pub fn new(numbers: impl IntoIterator<Item = u8>) -> Result<Self, InvalidDatabaseSet> {
        numbers.into_iter().try_fold(Self::EMPTY, |set, number| {
            Ok(Self(set.0 | 1_u16.checked_shl(number.into()).ok_or(InvalidDatabaseSet)?))
        })
    }

    /// Returns true if the set has this number.
    #[must_use]
    pub const fn contains(self, number: u8) -> bool {
        number < Database::COUNT && self.0 >> number & 1 == 1
    }

    /// Returns true if the set has no database.
    #[must_use]
    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// The databases of this set that the other one lacks.
    #[must_use]
    pub const fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    /// The databases of both sets.
    #[must_use]
    pub const fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// The numbers, ascending.
    pub fn numbers(self) -> impl Iterator<Item = u8> {
        (0..Database::COUNT).filter(move |&number| self.contains(number))
    }
}

impl FromStr for DatabaseSet {
    type Err = InvalidDatabaseSet;

    /// Numbers and ranges, separated by commas or spaces. An empty text and `none` are the empty set.
    fn from_str(text: &str) -> Result<Self, InvalidDatabaseSet> {
        if text.trim().eq_ignore_ascii_case("none") {
            return Ok(Self::EMPTY);
        }
        let words = text.split(|it: char| it == ',' || it.is_whitespace());
        words.filter(|word| !word.is_empty()).try_fold(Self::EMPTY, |set, word| {
            let (first, last) = word.split_once('-').unwrap_or((word, word));
            match (first.parse::<u8>(), last.parse()) {
                (Ok(first), Ok(last)) if first <= last => Ok(set.union(Self::new(first..=last)?)),
                _ => Err(InvalidDatabaseSet),
            }
        })
    }
}

impl fmt::Display for DatabaseSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let numbers: Vec<_> = self.numbers().map(|number| number.to_string()).collect();
        f.write_str(&numbers.join(","))
    }
}

/// The settings of the databases of a cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabaseSettings {
    /// The databases whose keys are never evicted.
    pub noeviction: DatabaseSet,
    /// The number of the sharded database on the any-key port, if database 0 is unsharded there: `1..=15`. It never changes once
    /// it is set, and no unsharded database has it.
    pub sharded_number: Option<u8>,
    /// True if the any-key port divides plain transactions with keys in several slots.
    pub divides_plain_multi: bool,
}

/// A change of the [`DatabaseSettings`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DatabaseChange {
    /// Protects exactly these databases from eviction.
    SetNoEviction(DatabaseSet),
    /// Protects these databases, too.
    AddNoEviction(DatabaseSet),
    /// Sets [`DatabaseSettings::divides_plain_multi`].
    DividePlainMulti(bool),
    /// Gives the sharded database a number that is unused.
    Shard {
        /// The number.
        number: u8,
        /// True to turn on [`DatabaseSettings::divides_plain_multi`] in the same change.
        divides_plain_multi: bool,
    },
}

impl ClusterMap {
    /// Sets the settings of a new cluster.
    ///
    /// # Errors
    /// Its cluster version lacks them, or the number of the sharded database is invalid.
    pub fn with_databases(mut self, databases: DatabaseSettings) -> Result<Self, InvariantError> {
        self.databases = databases;
        self.check()?;
        Ok(self)
    }

    /// The database that a client on the cluster port uses after it has selected this one.
    #[must_use]
    pub fn cluster_port_database(&self, selected: Database) -> Database {
        if self.is_sharded_number(selected) { Database::ZERO } else { selected }
    }

    /// Returns true if this unsharded database can never exist, because the sharded one has its number.
    #[must_use]
    pub fn is_sharded_number(&self, database: Database) -> bool {
        self.databases.sharded_number == Some(database.number())
    }

    /// The number of a database on the any-key port. `None`: only the cluster port has it.
    #[must_use]
    pub fn any_key_number(&self, database: Database) -> Option<u8> {
        match self.settings.any_key_database_0 {
            Sharding::Unsharded if database.is_sharded() => self.databases.sharded_number,
            Sharding::Sharded | Sharding::Unsharded => Some(database.index()),
        }
    }

    /// Returns true if the keys of a database are never evicted.
    #[must_use]
    pub fn is_protected(&self, database: Database) -> bool {
        self.any_key_number(database).is_some_and(|it| self.databases.noeviction.contains(it))
    }

    pub(crate) fn change_databases(&mut self, change: DatabaseChange) -> Result<(), ChangeError> {
        let settings = &mut self.databases;
        match change {
            DatabaseChange::SetNoEviction(set) => settings.noeviction = set,
            DatabaseChange::AddNoEviction(set) => {
                settings.noeviction = settings.noeviction.union(set);
            }
            DatabaseChange::DividePlainMulti(value) => settings.divides_plain_multi = value,
            DatabaseChange::Shard { number, divides_plain_multi } => {
                if settings.sharded_number.replace(number).is_some() {
                    return Err(ChangeError::Outdated);
                }
                settings.divides_plain_multi |= divides_plain_multi;
            }
        }
        Ok(())
    }

    /// Checked after each change, so the creation of an unsharded database and the use of its number exclude each other.
    pub(crate) fn check_databases(&self) -> Result<(), InvariantError> {
        if self.databases != DatabaseSettings::default()
            && !self.versions.allows(Feature::DatabaseSettings)
        {
            return Err(InvariantError::DatabaseSettings);
        }
        let Some(number) = self.databases.sharded_number else { return Ok(()) };
        let partition = Database::with_index(number.into()).and_then(Database::partition);
        let is_valid = self.settings.any_key_database_0 == Sharding::Unsharded
            && partition.is_some_and(|id| !self.partitions.contains_key(&id));
        if is_valid { Ok(()) } else { Err(InvariantError::ShardedNumber(number)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{apply_change, node, single_node_map, try_apply_change};
    use crate::{ClusterVersion, Generation, MapChange, PartitionId, Versions};

    fn standalone_map() -> ClusterMap {
        let mut map = single_node_map(1);
        map.members.values_mut().for_each(|it| it.version = "0.1.3+v1-4".to_owned());
        map.versions = Versions::at(ClusterVersion::new(4));
        map.settings.any_key_database_0 = Sharding::Unsharded;
        map
    }

    fn shard(number: u8) -> MapChange {
        MapChange::ChangeDatabases(DatabaseChange::Shard { number, divides_plain_multi: true })
    }

    fn protect(text: &str) -> MapChange {
        MapChange::ChangeDatabases(DatabaseChange::AddNoEviction(text.parse().unwrap()))
    }

    #[test]
    fn lists_are_read_as_people_write_them() {
        let read = |text: &str| text.parse().ok().map(|set: DatabaseSet| set.to_string());
        for (text, expected) in
            [("", ""), ("None", ""), ("2, 0,2,", "0,2"), (" 15 0", "0,15"), ("1-3,5", "1,2,3,5")]
        {
            assert_eq!(read(text).as_deref(), Some(expected), "{text}");
        }
        for text in ["16", "-1", "3-1", "0-300", "jobs", "0;1", "1.0"] {
            assert_eq!(read(text), None, "{text}");
        }
    }

    #[test]
    fn the_protection_follows_the_numbers_of_the_any_key_port() {
        assert!(try_apply_change(&mut single_node_map(1), protect("0")).is_err(), "version 1");
        let mut map = standalone_map();
        apply_change(&mut map, protect("0"));
        apply_change(&mut map, protect("3"));
        assert!(map.is_protected(Database::UNSHARDED_ZERO) && !map.is_protected(Database::ZERO));
        apply_change(&mut map, shard(3));
        assert!(map.is_protected(Database::ZERO));
        assert_eq!(ClusterMap::decode(&map.encode()), Ok(map));
    }

    #[test]
    fn a_number_is_either_sharded_or_created() {
        let create = |number: u16| MapChange::CreateDatabase {
            partition: PartitionId::new(2000 + number),
            generation: Generation::new(1),
            node: node(1),
        };
        let mut map = standalone_map();
        for (change, is_accepted) in [
            (shard(0), false),
            (shard(16), false),
            (create(1), true),
            (shard(1), false),
            (shard(2), true),
            (create(2), false),
            (shard(3), false),
        ] {
            let result = try_apply_change(&mut map, change.clone());
            assert_eq!(result.is_ok(), is_accepted, "{change:?}");
        }
    }
}
