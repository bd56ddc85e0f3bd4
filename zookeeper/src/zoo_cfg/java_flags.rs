//! The system properties among Java's flags, which configure ZooKeeper beside `zoo.cfg`.

use super::diagnostic::{Diagnostic, Location};
use super::encoding::decode_text;
use super::properties::{Properties, Property};
use super::unsupported::is_security_key;
use std::collections::BTreeMap;

/// The property that names the JAAS file.
pub const JAAS_FLAG: &str = "java.security.auth.login.config";
const MAX_BUFFER_FLAG: &str = "jute.maxbuffer";

/// The beginnings of the keys that ZooKeeper reads only from the file.
const FILE_ONLY_KEYS: [&str; 12] = [
    "clientPort",
    "dataDir",
    "dataLogDir",
    "dynamicConfigFile",
    "maxClientCnxns",
    "maxSessionTimeout",
    "metricsProvider.",
    "minSessionTimeout",
    "quorumListenOnAllIPs",
    "secureClientPort",
    "server.",
    "tickTime",
];

/// The beginnings of the keys that have an effect, apart from those of security.
const EFFECTIVE_KEYS: [&str; 5] =
    ["4lw.commands.whitelist", "admin.", "enforceQuota", "extendedTypesEnabled", "maxCnxns"];

/// The options `-DNAME=VALUE`. If a name is repeated, its last value applies.
#[derive(Clone, Debug, Default)]
pub struct JavaFlags {
    by_name: BTreeMap<String, Property>,
}

impl JavaFlags {
    /// Adds the flags of an environment variable. Like `zkServer.sh`, it splits at all spaces.
    pub fn add(&mut self, variable: &str, text: &str) {
        let location = Location::file(variable);
        for flag in text.split_whitespace().filter_map(|word| parse_flag(word, &location)) {
            self.by_name.insert(flag.key.clone(), flag);
        }
    }

    /// Adds each `-Dzookeeper.KEY` to `main` as `KEY`, unless that has the key.
    pub fn apply_to(&self, main: &mut Properties) {
        for flag in self.by_name.values() {
            if let Some(key) = key_in_file(&flag.key).filter(|key| main.get(key).is_none()) {
                main.insert(Property { key: key.to_owned(), ..flag.clone() });
            }
        }
    }

    /// The path of the JAAS file.
    pub fn jaas_file(&self) -> Option<&str> {
        // Java also accepts a URL, and a second `=` that turns its default files off.
        let path = self.by_name.get(JAAS_FLAG)?.value.trim_start_matches('=');
        Some(path.strip_prefix("file://").or(path.strip_prefix("file:")).unwrap_or(path))
    }

    /// A remark if Java has its own configuration of Kerberos.
    pub fn kerberos_remark(&self) -> Option<Diagnostic> {
        let Property { key, value, location } = self.by_name.get("java.security.krb5.conf")?;
        Some(location.diagnostic(format!("-D{key} has no effect; set KRB5_CONFIG={value}")))
    }

    /// `jute.maxbuffer`, in one of the notations of Java's `Integer.decode`.
    pub fn max_buffer_bytes(&self) -> Result<Option<u64>, Diagnostic> {
        let Some(flag) = self.by_name.get(MAX_BUFFER_FLAG) else { return Ok(None) };
        let mut notations = [("0x", 16), ("0X", 16), ("#", 16), ("0", 8), ("", 10)].into_iter();
        let bytes = notations.find_map(|(prefix, radix)| {
            Some(u64::from_str_radix(flag.value.strip_prefix(prefix)?, radix))
        });
        let invalid = || flag.invalid("it must be a number of bytes, such as 4194304 or 0x400000");
        bytes.and_then(Result::ok).map(Some).ok_or_else(invalid)
    }

    /// Finds the flags in a shell script that matter, but that neither these nor `main` have.
    pub fn find_unseen(&self, main: &Properties, name: &str, script: &[u8]) -> Vec<Diagnostic> {
        let matters = |flag: &Property| match key_in_file(&flag.key) {
            Some(key) if main.get(key).is_some() => false,
            Some(key) => {
                is_security_key(key) || EFFECTIVE_KEYS.iter().any(|it| key.starts_with(it))
            }
            None => [JAAS_FLAG, MAX_BUFFER_FLAG].contains(&flag.key.as_str()),
        };
        let mut unseen = Vec::new();
        for (number, line) in (1..).zip(decode_text(script).lines()) {
            let location = Location::file(name).at_line(number);
            let words = line
                .split_whitespace()
                .take_while(|word| !word.starts_with('#') && !word.starts_with("CLIENT_JVMFLAGS="));
            let flags = words.filter_map(|word| parse_flag(&word[word.find("-D")?..], &location));
            for flag in flags.filter(|it| matters(it) && !self.by_name.contains_key(&it.key)) {
                unseen.push(location.diagnostic(format!(
                    "-D{} is not read from here; pass it in the variable SERVER_JVMFLAGS, or remove \
                     it if ZooKeeper runs without it",
                    flag.key
                )));
            }
        }
        unseen
    }
}

fn parse_flag(word: &str, location: &Location) -> Option<Property> {
    let unquoted = word.replace(['"', '\''], "");
    let (key, value) = unquoted.strip_prefix("-D")?.split_once('=')?;
    Some(Property { key: key.to_owned(), value: value.to_owned(), location: location.clone() })
}

fn key_in_file(flag: &str) -> Option<&str> {
    let key = flag.strip_prefix("zookeeper.")?;
    FILE_ONLY_KEYS.iter().all(|prefix| !key.starts_with(prefix)).then_some(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flags(text: &str) -> JavaFlags {
        let mut flags = JavaFlags::default();
        flags.add("JVMFLAGS", text);
        flags
    }

    #[test]
    fn file_wins_over_flags_and_the_last_flag_over_earlier_ones() {
        let mut main = Properties::parse("f", b"a=file").unwrap();
        flags(
            "-Xmx1g -Dzookeeper.a=1 -Dzookeeper.b=2\n-Dzookeeper.b=3=4 -Dzookeeper.dataLogDir=/x",
        )
        .apply_to(&mut main);
        assert_eq!(main.iter().map(|it| it.value.as_str()).collect::<Vec<_>>(), ["file", "3=4"]);
    }

    #[test]
    fn max_buffer_has_javas_notations() {
        let bytes = |value| flags(&format!("-Djute.maxbuffer={value}")).max_buffer_bytes();
        for value in ["4194304", "0x400000", "#400000", "020000000"] {
            assert_eq!(bytes(value), Ok(Some(4 << 20)));
        }
        assert!(["4M", "", "-1"].into_iter().all(|value| bytes(value).is_err()));
    }

    #[test]
    fn only_flags_that_matter_and_are_missing_count_as_unseen() {
        let script = "# -Dzookeeper.skipACL=yes\nA=\"-Djute.maxbuffer=5 -Dzookeeper.log.dir=/x\"\n\
                      export B='-Dzookeeper.superUser=secret -Dzookeeper.maxCnxns=1'";
        let main = Properties::parse("f", b"maxCnxns=2").unwrap();
        let unseen = flags("-Djute.maxbuffer=5").find_unseen(&main, "env", script.as_bytes());
        let [only] = &unseen[..] else { panic!("{unseen:?}") };
        assert!(only.to_string().starts_with("env:3: -Dzookeeper.superUser is not"), "{only}");
    }
}
