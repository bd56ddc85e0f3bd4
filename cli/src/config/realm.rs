//! Finds the default realm of Kerberos, in which alone ZooKeeper shortens the names of its clients.

use super::file::read_file;
use std::path::{Path, PathBuf};
use std::{env, fs};
use zabkeeper_zookeeper::zoo_cfg::JavaFlags;

/// Files can include each other.
const MAX_INCLUDE_DEPTH: usize = 4;

#[derive(PartialEq, Eq, Debug)]
pub(super) enum DefaultRealm {
    /// `source` is the file or the flag that names it.
    Known {
        realm: String,
        source: String,
    },
    Unset,
    /// ZooKeeper may have had a file that the node cannot read.
    Unknown,
}

pub(super) fn default_realm(flags: &JavaFlags) -> DefaultRealm {
    if let Some(realm) = flags.value("java.security.krb5.realm") {
        let source = "-Djava.security.krb5.realm".to_owned();
        return DefaultRealm::Known { realm: realm.to_owned(), source };
    }
    let files: Vec<PathBuf> = match flags.value("java.security.krb5.conf") {
        Some(file) => vec![file.into()],
        None => env::split_paths(&env::var_os("KRB5_CONFIG").unwrap_or("/etc/krb5.conf".into()))
            .collect(),
    };
    match files.iter().find_map(|file| Some((find_in_file(file, MAX_INCLUDE_DEPTH)?, file))) {
        Some((realm, file)) => DefaultRealm::Known { realm, source: file.display().to_string() },
        None if files.iter().any(|file| read_file(file).is_ok()) => DefaultRealm::Unset,
        None => DefaultRealm::Unknown,
    }
}

/// The first value counts.
fn find_in_file(file: &Path, depth: usize) -> Option<String> {
    let depth = depth.checked_sub(1)?;
    let bytes = read_file(file).ok()?;
    let mut is_in_defaults = false;
    String::from_utf8_lossy(&bytes).lines().map(str::trim).find_map(|line| {
        if line.starts_with('[') {
            is_in_defaults = line.starts_with("[libdefaults]");
        } else if let Some(file) = line.strip_prefix("include ") {
            return find_in_file(Path::new(file.trim()), depth);
        } else if let Some(dir) = line.strip_prefix("includedir ") {
            let mut files: Vec<_> =
                fs::read_dir(dir.trim()).ok()?.flatten().map(|it| it.path()).collect();
            files.retain(|file| file.extension().is_none_or(|it| it == "conf"));
            files.sort();
            return files.iter().find_map(|file| find_in_file(file, depth));
        }
        let (key, value) = line.split_once('=').filter(|_| is_in_defaults)?;
        (key.trim() == "default_realm").then(|| value.trim().trim_matches('"').to_owned())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flag_wins_over_the_file_and_included_files_count() {
        let dir = tempfile::tempdir().unwrap();
        let (main, parts) = (dir.path().join("krb5.conf"), dir.path().join("parts"));
        let includes = format!("include {}\nincludedir {}\n", main.display(), parts.display());
        fs::write(&main, format!("[realms]\ndefault_realm = NO\n{includes}")).unwrap();
        let realm = |more: &str| {
            let mut flags = JavaFlags::default();
            flags.add("f", &format!("-Djava.security.krb5.conf={} {more}", main.display()));
            default_realm(&flags)
        };
        assert_eq!(realm(""), DefaultRealm::Unset);
        assert_eq!(realm("-Djava.security.krb5.conf=/missing"), DefaultRealm::Unknown);
        fs::create_dir(&parts).unwrap();
        fs::write(parts.join("a.old"), "[libdefaults]\ndefault_realm = OLD").unwrap();
        fs::write(parts.join("b"), "[libdefaults]\n#default_realm = NO\n default_realm = CORP")
            .unwrap();
        let known = |realm: &str, source: &str| DefaultRealm::Known {
            realm: realm.into(),
            source: source.into(),
        };
        assert_eq!(realm(""), known("CORP", main.to_str().unwrap()));
        assert_eq!(
            realm("-Djava.security.krb5.realm=FLAG"),
            known("FLAG", "-Djava.security.krb5.realm")
        );
    }
}
