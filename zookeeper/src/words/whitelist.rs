//! The words that a port may answer.

use crate::FOUR_LETTER_WORDS;
use std::collections::BTreeSet;
use std::fmt;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Word {
    Conf,
    Cons,
    Dump,
    Envi,
    Isro,
    Mntr,
    Ruok,
    Srvr,
    Stat,
    Wchs,
}

impl Word {
    pub(super) const ALL: [Self; 10] = [
        Self::Conf,
        Self::Cons,
        Self::Dump,
        Self::Envi,
        Self::Isro,
        Self::Mntr,
        Self::Ruok,
        Self::Srvr,
        Self::Stat,
        Self::Wchs,
    ];

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Conf => "conf",
            Self::Cons => "cons",
            Self::Dump => "dump",
            Self::Envi => "envi",
            Self::Isro => "isro",
            Self::Mntr => "mntr",
            Self::Ruok => "ruok",
            Self::Srvr => "srvr",
            Self::Stat => "stat",
            Self::Wchs => "wchs",
        }
    }

    pub(super) fn parse(name: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|word| word.name().as_bytes() == name)
    }
}

/// A set of four-letter words. The default has those that reveal neither clients nor keys.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Whitelist(BTreeSet<Word>);

impl Whitelist {
    /// All words that the port implements.
    pub fn all() -> Self {
        Self(Word::ALL.into())
    }

    /// Creates a whitelist from the names of words. `*` stands for all of them. Words of ZooKeeper
    /// that the port does not implement are accepted, and have no effect.
    pub fn parse<'a>(names: impl IntoIterator<Item = &'a str>) -> Result<Self, UnknownWord> {
        let mut words = BTreeSet::new();
        for name in names {
            if name == "*" {
                words.extend(Word::ALL);
            } else if let Some(word) = Word::parse(name.as_bytes()) {
                words.insert(word);
            } else if !FOUR_LETTER_WORDS.contains(&name) {
                return Err(UnknownWord(name.to_owned()));
            }
        }
        Ok(Self(words))
    }

    pub(super) fn contains(&self, word: Word) -> bool {
        self.0.contains(&word)
    }
}

impl Default for Whitelist {
    fn default() -> Self {
        Self([Word::Conf, Word::Envi, Word::Isro, Word::Mntr, Word::Ruok, Word::Srvr].into())
    }
}

impl fmt::Display for Whitelist {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return f.write_str("none");
        }
        let names: Vec<_> = self.0.iter().map(|word| word.name()).collect();
        f.write_str(&names.join(" "))
    }
}

/// A name that is not a four-letter word of ZooKeeper.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UnknownWord(String);

impl fmt::Display for UnknownWord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = Whitelist::all();
        write!(f, "{:?} is not a four-letter word; choose from {all}, or \"*\" for all", self.0)
    }
}

impl std::error::Error for UnknownWord {}
