//! ZooKeeper's configuration and directories beside a node.

use crate::cli_support::{RunOutput, run_with_input, to_run_output, zabkeeper_command};
use crate::support::TestNode;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use zabkeeper_zookeeper::data_tree::DataTree;
use zabkeeper_zookeeper::files::writer::MemoryFiles;
use zabkeeper_zookeeper::files::{FENCE_NAME, is_snapshot, load_snapshot};

pub(super) const SNAPSHOT_DIR: &str = "zk/version-2";
pub(super) const LOG_DIR: &str = "logs/version-2";
const OLD_FILES: [(&str, &str); 3] =
    [(SNAPSHOT_DIR, "snapshot.0"), (SNAPSHOT_DIR, "currentEpoch"), (LOG_DIR, "log.1")];
const OLD_CONTENT: &str = "outdated";

pub(super) struct Machine {
    pub(super) dir: PathBuf,
}

impl Machine {
    /// A standalone server from which the node has taken over.
    pub(super) fn new(node: &TestNode) -> Self {
        let machine = Self { dir: node.path("") };
        for (dir, name) in OLD_FILES {
            fs::create_dir_all(machine.path(dir)).unwrap();
            fs::write(machine.path(dir).join(name), OLD_CONTENT).unwrap();
        }
        fs::write(machine.fence(), "Zabkeeper has taken over").unwrap();
        machine.configure(1, "");
        machine
    }

    pub(super) fn configure(&self, server_id: usize, lines: &str) {
        let text = format!("dataDir=zk\ndataLogDir=logs\nclientPort=2181\n{lines}");
        fs::write(self.path("zoo.cfg"), text).unwrap();
        fs::write(self.path("zk/myid"), server_id.to_string()).unwrap();
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    pub(super) fn fence(&self) -> PathBuf {
        self.path(LOG_DIR).join(FENCE_NAME)
    }

    pub(super) fn command(&self, args: &[&str]) -> Command {
        let mut command = zabkeeper_command(&["zookeeper", "revert", "zoo.cfg"]);
        command.args(["--data-dir", "data"]).args(args);
        command.env_remove("JVMFLAGS").env_remove("SERVER_JVMFLAGS");
        command
    }

    pub(super) fn run(&self, command: &mut Command) -> RunOutput {
        to_run_output(&run_with_input(command.current_dir(&self.dir), b""))
    }

    #[track_caller]
    pub(super) fn revert(&self, args: &[&str]) -> RunOutput {
        let output = self.run(&mut self.command(args));
        assert_eq!(output.exit_code, 0, "{output:#?}");
        output
    }

    /// Also checks that the command changes no file.
    #[track_caller]
    pub(super) fn assert_only_prints(&self, args: &[&str], exit_code: i32, texts: &[&str]) {
        let before = file_sizes(&self.dir);
        let output = self.run(&mut self.command(args));
        assert_eq!(output.exit_code, exit_code, "{output:#?}");
        let printed = output.stdout + &output.stderr;
        assert!(texts.iter().all(|text| printed.contains(text)), "{texts:?}: {printed}");
        assert_eq!(file_sizes(&self.dir), before);
    }

    pub(super) fn epochs(&self) -> [i64; 2] {
        let read = |name| fs::read_to_string(self.path(SNAPSHOT_DIR).join(name)).unwrap();
        ["currentEpoch", "acceptedEpoch"].map(|name| read(name).parse().unwrap())
    }

    /// Checks that only ZooKeeper can start, and that its old files are kept. Returns its tree.
    #[track_caller]
    pub(super) fn reverted_tree(&self) -> DataTree {
        let tree = read_tree(&self.path(SNAPSHOT_DIR));
        let [current, accepted] = self.epochs();
        assert!(current == tree.last_zxid() >> 32 && accepted > current);
        assert_eq!(read_files(&self.path(SNAPSHOT_DIR)).names().len(), 3);
        let marker = format!("reverted.{:x}", tree.last_zxid());
        assert_eq!(read_files(&self.path(LOG_DIR)).names(), [marker]);
        assert_eq!(read_files(&self.path("data")).names(), ["LOCK"]);
        let files = file_sizes(&self.dir);
        for (_, name) in OLD_FILES {
            let mut candidates = files.keys().filter(|path| path.ends_with(name));
            assert!(candidates.any(|it| fs::read(it).unwrap() == OLD_CONTENT.as_bytes()), "{name}");
        }
        tree
    }
}

/// The files directly in `dir`.
pub(super) fn read_files(dir: &Path) -> MemoryFiles {
    let files = fs::read_dir(dir).unwrap().map(Result::unwrap).filter(|it| it.path().is_file());
    let name = |file: &fs::DirEntry| file.file_name().into_string().unwrap();
    MemoryFiles(files.map(|file| (name(&file), fs::read(file.path()).unwrap())).collect())
}

pub(crate) fn read_tree(dir: &Path) -> DataTree {
    let files = read_files(dir);
    let name = files.names().into_iter().find(|name| is_snapshot(name)).expect("a snapshot");
    load_snapshot(&name, &files, &mut |_| {}).unwrap()
}

/// The files at any depth.
pub(super) fn file_sizes(dir: &Path) -> BTreeMap<PathBuf, u64> {
    let mut sizes = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
        if entry.path().is_dir() {
            sizes.extend(file_sizes(&entry.path()));
        } else {
            sizes.insert(entry.path(), entry.metadata().unwrap().len());
        }
    }
    sizes
}
