"""Compiles the downloaded tests, together with the adapters in java/."""

import hashlib
import os
import shutil
import subprocess
import sys
from pathlib import Path

from harness import packages

SOURCES = Path(os.environ[packages.UPSTREAM.variable])
ADAPTERS = Path(__file__).with_name("java")
# These JVMs are short-lived, so a cheap start matters more than fast code.
JVM_FLAGS = ("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData")
JAVA = ("java", *JVM_FLAGS, "-Xmx768m")
JARS = """slf4j-api slf4j-simple netty-codec netty-resolver
    netty-transport-native-unix-common servlet-api jetty9-util-ajax junit-jupiter-api
    junit-jupiter-engine junit-jupiter-params junit-platform-commons
    junit-platform-engine junit-platform-launcher opentest4j apiguardian-api
    univocity-parsers hamcrest junit4 junit-vintage-engine mockito-core byte-buddy
    byte-buddy-agent objenesis assertj-core guava commons-math commons-io commons-cli
    commons-collections4 jackson-core jackson-databind jackson-annotations
    jackson-dataformat-yaml snakeyaml bcprov bcpkix bcutil jline2 javassist netty-buffer
    netty-common netty-handler netty-transport metrics-core"""
CURATOR_MODULES = ("test", "client", "framework", "recipes", "x-async", "x-discovery")
TREES = {
    "zookeeper": ["zookeeper-server/src/test", "zookeeper-recipes/*/src/*"],
    "curator": [f"curator-{name}/src/*" for name in CURATOR_MODULES],
}


def class_path(*folders: Path) -> str:
    downloaded = SOURCES / "deb/usr/share/java"
    # Jute comes first, because the other jar's manifest names the system's older copy.
    jars = [downloaded / "zookeeper-jute.jar", downloaded / "zookeeper.jar"]
    jars += [Path(f"/usr/share/java/{name}.jar") for name in JARS.split()]
    return ":".join(map(str, [*folders, *jars]))


def compiled_classes() -> Path:
    """Compiles only if the adapters or this file have changed."""
    inputs = [Path(__file__), *sorted(ADAPTERS.glob("*/*.java"))]
    digest = hashlib.sha256(b"".join(path.read_bytes() for path in inputs))
    command = (sys.executable, "-m", "upstream.build")
    package = packages.Package("classes", digest.hexdigest()[:8], command)
    packages.install(package, SOURCES)
    return package.directory(SOURCES)


def adapted(source: Path) -> Path:
    """The file itself, or an edited copy in the current directory."""
    if source.name == "RemoveWatchesTest.java":
        copy = Path(source.name)
        old, new = (
            b"isServerSessionWatcher(zk.getSessionId(),",
            b"ServerWatches.has(zk,",
        )
    elif "curator-x-async" in source.parts and source.match("imps/TestFramework*"):
        # The module curator-framework has classes of the same names.
        copy = Path(f"Async{source.name}")
        old, new = b"class TestFramework", b"class AsyncTestFramework"
    else:
        return source
    copy.write_bytes(source.read_bytes().replace(old, new))
    return copy


def compile_project(project: str, libraries: str) -> None:
    trees = [tree for it in TREES[project] for tree in (SOURCES / project).glob(it)]
    adapters = {path.name: path for path in ADAPTERS.glob(f"{project}/*.java")}
    sources = [path for tree in trees for path in tree.glob("java/**/*.java")]
    files = [adapted(path) for path in sources if path.name not in adapters]
    # Some tests need libraries that Debian lacks. Eclipse's compiler builds the others
    # anyway, and makes each method with an error throw.
    command = [*JAVA, "-cp", "/usr/share/java/eclipse-jdt-core.jar"]
    command += ["org.eclipse.jdt.internal.compiler.batch.Main", "-proceedOnError"]
    command += ["-11", "-g", "-nowarn", "-proc:none", "-encoding", "UTF-8"]
    command += [
        "-cp",
        libraries,
        "-d",
        project,
        *map(str, [*files, *adapters.values()]),
    ]
    with open(f"{project}.log", "wb") as log:
        result = subprocess.run(command, stdout=log, stderr=log, check=False)
    if result.returncode < 0 or not Path(project, "org").exists():
        sys.exit(f"the compiler did not finish; see {Path(log.name).resolve()}")
    for tree in trees:
        if (tree / "resources").exists():
            shutil.copytree(tree / "resources", project, dirs_exist_ok=True)


def main() -> None:
    libraries = class_path(Path("common"))
    javac = ["javac", *(f"-J{flag}" for flag in JVM_FLAGS), "-proc:none"]
    files = ADAPTERS.glob("common/*.java")
    subprocess.run([*javac, "-cp", libraries, "-d", "common", *files], check=True)
    subprocess.run([*JAVA, "-cp", libraries, "upstream.Patch", "common"], check=True)
    for project in TREES:
        compile_project(project, libraries)


if __name__ == "__main__":
    main()
