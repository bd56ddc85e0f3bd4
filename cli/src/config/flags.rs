//! Finds Java's flags where ZooKeeper's start scripts find them.

use super::file::{file_error, read_file};
use std::path::{Path, PathBuf};
use std::{env, io};
use zabkeeper_zookeeper::zoo_cfg::{
    Diagnostic, JavaFlags, NO_AUTOCREATE_VARIABLE, Properties, ScriptVariables,
};

/// The variables from which Java and the start scripts of Debian, Kafka and Apache take flags. A
/// flag in a later one overrides an earlier one.
const VARIABLES: [&str; 8] = [
    "JAVA_TOOL_OPTIONS",
    "JDK_JAVA_OPTIONS",
    "JAVA_OPTS",
    "EXTRA_ARGS",
    "KAFKA_OPTS",
    "SERVER_JVMFLAGS",
    "JVMFLAGS",
    "_JAVA_OPTIONS",
];
/// The variables of Apache's `zkServer.sh`, and the scripts that it runs.
const APACHE_VARIABLES: [&str; 2] = ["SERVER_JVMFLAGS", "JVMFLAGS"];
const APACHE_SCRIPTS: [&str; 2] = ["zookeeper-env.sh", "java.env"];
const KAFKA_VARIABLES: [&str; 2] = ["EXTRA_ARGS", "KAFKA_OPTS"];
/// The variable of Debian's service, and the scripts that it runs.
const DEBIAN_VARIABLE: &str = "JAVA_OPTS";
const DEBIAN_SCRIPT: &str = "environment";
const DEBIAN_DEFAULTS: &str = "/etc/default/zookeeper";
const DEBIAN_CONFIG_DIR: &str = "/etc/zookeeper";

/// The end of an error about flags that cannot be known.
pub(crate) const ASK_FOR_FLAGS: &str = "set the variable SERVER_JVMFLAGS to all -D flags that \
                                        ZooKeeper gets, or to an empty text if there are none";

/// The name and the content of a script.
type Script = (String, Vec<u8>);

#[derive(Default)]
pub(super) struct FoundFlags {
    pub(super) flags: JavaFlags,
    /// The reasons why `flags` may lack a protection that a script has.
    pub(super) errors: Vec<Diagnostic>,
    /// Further reasons why ZooKeeper may get other flags. They stop only a takeover.
    pub(super) doubts: Vec<Diagnostic>,
    pub(super) remarks: Vec<Diagnostic>,
}

/// True if the user has answered [`ASK_FOR_FLAGS`].
pub(crate) fn has_stated_flags() -> bool {
    env::var_os("SERVER_JVMFLAGS").is_some()
}

pub(super) fn read_flags(zoo_cfg: &Path, main: &Properties) -> FoundFlags {
    let zoo_cfg = std::path::absolute(zoo_cfg).unwrap_or_else(|_| zoo_cfg.to_owned());
    let mut found = FoundFlags::default();
    let mut debian_paths = script_paths(&zoo_cfg, &[DEBIAN_SCRIPT]);
    if zoo_cfg.starts_with(DEBIAN_CONFIG_DIR) {
        debian_paths.push(DEBIAN_DEFAULTS.into());
    }
    let debian = found.read_scripts(&debian_paths);
    let apache = found.read_scripts(&script_paths(&zoo_cfg, &APACHE_SCRIPTS));
    // Java's own variables work only if they are exported. Debian's `zkServer.sh` uses Apache's
    // variables, but its service does not, and neither of the two runs Apache's scripts.
    found.add_scripts(&zoo_cfg, &debian, &KAFKA_VARIABLES, |name| name == DEBIAN_VARIABLE);
    let unused = [&KAFKA_VARIABLES[..], &[DEBIAN_VARIABLE]].concat();
    let is_used = |name: &str| debian.is_empty() && APACHE_VARIABLES.contains(&name);
    found.add_scripts(&zoo_cfg, &apache, &unused, is_used);
    let mut scripts = [debian, apache].concat();
    for (name, text) in &scripts {
        found.flags.add_unseen(name, text);
    }
    // Debian's defaults override all other scripts.
    scripts.sort_by_key(|(name, _)| name == DEBIAN_DEFAULTS);
    let mut plain =
        JavaFlags::from_plain_assignments(initial_variables(&zoo_cfg), &scripts, &VARIABLES);
    for name in VARIABLES {
        let mut flags = JavaFlags::default();
        flags.add(name, &env::var_os(name).unwrap_or_default().to_string_lossy());
        match flags.doubt() {
            Some(doubt) if APACHE_VARIABLES.contains(&name) => {
                found.doubts.push(doubt.with_remedy("write them into SERVER_JVMFLAGS instead"));
            }
            doubt => found.add_doubt(doubt),
        }
        found.flags.extend(&flags);
        plain.extend(&flags);
    }
    // `SERVER_JVMFLAGS` may be left over from ZooKeeper's environment, and have only the size of the
    // heap. So it must not silence a flag without which the node would be more open.
    let (exempting, others) = found.flags.find_uncertain(main);
    if has_stated_flags() { &mut found.remarks } else { &mut found.doubts }.extend(exempting);
    found.doubts.extend(others);
    if !found.doubts.is_empty() {
        found.errors.extend(found.flags.fall_back_to(&plain, main));
        found.doubts.retain(|doubt| !found.errors.contains(doubt));
    }
    found
}

impl FoundFlags {
    fn read_scripts(&mut self, paths: &[PathBuf]) -> Vec<Script> {
        let has_flags = APACHE_VARIABLES.into_iter().any(has_value);
        // An empty `SERVER_JVMFLAGS` states that ZooKeeper runs without the scripts.
        if has_stated_flags() && !has_flags {
            return Vec::new();
        }
        let mut scripts = Vec::new();
        for path in paths.iter().filter(|path| path.is_file()) {
            match read_file(path) {
                Ok(text) => scripts.push((path.display().to_string(), text)),
                Err(error) if !has_flags => {
                    self.errors.push(file_error(path, error).with_remedy(ASK_FOR_FLAGS))
                }
                // systemd reads such a file as root, and passes the variables on.
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {}
                Err(error) => self.add_doubt(Some(&file_error(path, error))),
            }
        }
        scripts
    }

    /// The start script that runs `scripts` never passes the variables `unused` to Java, and
    /// certainly passes those that `is_used` confirms.
    fn add_scripts(
        &mut self,
        zoo_cfg: &Path,
        scripts: &[Script],
        unused: &[&str],
        is_used: impl Fn(&str) -> bool,
    ) {
        let mut variables = initial_variables(zoo_cfg);
        for (name, text) in scripts {
            variables.read(name, text);
        }
        let names: Vec<_> = VARIABLES.into_iter().filter(|name| !unused.contains(name)).collect();
        let flags = JavaFlags::from_scripts(&variables, &names, is_used);
        self.add_doubt(flags.doubt());
        self.flags.extend(&flags);
    }

    fn add_doubt(&mut self, doubt: Option<&Diagnostic>) {
        let Some(doubt) = doubt else { return };
        if has_stated_flags() {
            self.remarks.push(doubt.with_remedy("the node relies on SERVER_JVMFLAGS"));
        } else {
            self.doubts.push(doubt.with_remedy(ASK_FOR_FLAGS));
        }
    }
}

fn has_value(variable: &str) -> bool {
    env::var_os(variable).is_some_and(|value| !value.is_empty())
}

fn initial_variables(zoo_cfg: &Path) -> ScriptVariables {
    let mut variables = ScriptVariables::default();
    variables.set("ZOOCFGDIR", &zoo_cfg.parent().unwrap_or(zoo_cfg).to_string_lossy());
    variables.set(NO_AUTOCREATE_VARIABLE, if has_value(NO_AUTOCREATE_VARIABLE) { "1" } else { "" });
    for name in VARIABLES {
        // The flags of the environment are added later, so a script needs to know only whether
        // there are any.
        variables.set(name, if has_value(name) { " " } else { "" });
    }
    variables
}

fn script_paths(zoo_cfg: &Path, names: &[&str]) -> Vec<PathBuf> {
    let mut paths: Vec<_> = names.iter().map(|name| zoo_cfg.with_file_name(name)).collect();
    // An empty value would name the working directory, whose scripts ZooKeeper does not run.
    let dir = env::var_os("ZOOCFGDIR").filter(|dir| !dir.is_empty());
    if let Some(dir) = dir.filter(|dir| zoo_cfg.parent() != Some(dir.as_ref())) {
        paths.extend(names.iter().map(|name| Path::new(&dir).join(name)));
    }
    paths
}
