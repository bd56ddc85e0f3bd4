//! Finds Java's flags where ZooKeeper's start scripts find them.

use super::file::{file_error, read_file};
use std::env;
use std::path::{Path, PathBuf};
use zabkeeper_zookeeper::zoo_cfg::{Diagnostic, JavaFlags, Properties, ScriptVariables};

/// Those of Java, Debian, Kafka and `zkServer.sh`. A later one wins.
const VARIABLES: [&str; 8] = [
    "JAVA_TOOL_OPTIONS",
    "JDK_JAVA_OPTIONS",
    "JAVA_OPTS",
    "EXTRA_ARGS",
    "KAFKA_OPTS",
    "_JAVA_OPTIONS",
    "SERVER_JVMFLAGS",
    "JVMFLAGS",
];
const OWN_VARIABLES: [&str; 2] = ["SERVER_JVMFLAGS", "JVMFLAGS"];
const SCRIPT_NAMES: [&str; 3] = ["environment", "zookeeper-env.sh", "java.env"];
const DEBIAN_CONFIG_DIR: &str = "/etc/zookeeper";
const DEBIAN_SCRIPT: &str = "/etc/default/zookeeper";

/// Also returns an error for each flag that ZooKeeper probably gets, but whose value is unknown.
pub(super) fn read_flags(zoo_cfg: &Path, main: &Properties) -> (JavaFlags, Vec<Diagnostic>) {
    let zoo_cfg = std::path::absolute(zoo_cfg).unwrap_or_else(|_| zoo_cfg.to_owned());
    let own_variables: Vec<_> = OWN_VARIABLES.iter().filter_map(env::var_os).collect();
    // An empty variable states that ZooKeeper runs without the scripts.
    let uses_scripts = own_variables.is_empty() || own_variables.iter().any(|it| !it.is_empty());
    let (mut scripts, mut errors) = (Vec::new(), Vec::new());
    for path in script_paths(&zoo_cfg).into_iter().filter(|path| uses_scripts && path.is_file()) {
        match read_file(&path) {
            Ok(text) => scripts.push((path.display().to_string(), text)),
            // systemd reads such a file as root, and passes the variables on.
            Err(_) if !own_variables.is_empty() => {}
            Err(error) => errors.push(file_error(
                &path,
                format_args!("{error}; pass its flags in the variable SERVER_JVMFLAGS"),
            )),
        }
    }
    let mut variables = ScriptVariables::default();
    variables.set("ZOOCFGDIR", &zoo_cfg.parent().unwrap_or(&zoo_cfg).to_string_lossy());
    for (name, text) in &scripts {
        variables.read(name, text);
    }
    let mut flags = JavaFlags::default();
    for name in VARIABLES {
        flags.add_from_script(&variables, name);
    }
    for name in VARIABLES {
        flags.add(name, &env::var_os(name).unwrap_or_default().to_string_lossy());
    }
    errors.extend(scripts.iter().flat_map(|(name, text)| flags.find_unseen(main, name, text)));
    (flags, errors)
}

fn script_paths(zoo_cfg: &Path) -> Vec<PathBuf> {
    let mut paths = SCRIPT_NAMES.map(|name| zoo_cfg.with_file_name(name)).to_vec();
    if let Some(dir) = env::var_os("ZOOCFGDIR").filter(|dir| zoo_cfg.parent() != Some(dir.as_ref()))
    {
        paths.extend(SCRIPT_NAMES.map(|name| Path::new(&dir).join(name)));
    }
    if zoo_cfg.starts_with(DEBIAN_CONFIG_DIR) {
        paths.push(DEBIAN_SCRIPT.into());
    }
    paths
}
