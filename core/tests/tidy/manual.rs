//! Checks that users can find every page of the manual, and that its examples show real output.

use crate::sources::{CRATES, find_files, read, root};

fn user_pages() -> Vec<String> {
    let mut pages = find_files("docs", "md");
    pages.retain(|page| !page.starts_with("docs/internals/"));
    assert!(pages.len() > 25, "only these pages were found: {pages:?}");
    pages
}

#[test]
fn readme_links_to_every_page() {
    let readme = read("README.md");
    for page in user_pages() {
        assert!(readme.contains(&format!("]({page})")), "the README does not list {page}");
    }
}

#[test]
fn examples_rarely_abbreviate_their_output() {
    let (mut line_count, mut abbreviated) = (0, Vec::new());
    for page in user_pages().into_iter().chain(["README.md".to_owned()]) {
        let text = read(&page);
        let blocks = text.split("```console\n").skip(1).filter_map(|it| it.split("```").next());
        for line in blocks.flat_map(str::lines).map(str::trim) {
            let first_word = line.split(' ').next().unwrap_or_default();
            if !line.is_empty() && first_word != ">" && !first_word.ends_with('$') {
                line_count += 1;
                abbreviated.extend(line.contains("...").then(|| format!("{page}: {line}")));
            }
        }
    }
    assert!(abbreviated.len() * 10 < line_count, "of {line_count} lines: {abbreviated:#?}");
}

#[test]
fn pages_that_code_and_deployment_files_name_exist() {
    let folders = CRATES.iter().chain(&["contrib", "conformance", "machine"]);
    let extensions = ["rs", "md", "py", "sh", "js", "json", "yaml", "yml", "service", "tpl", "txt"];
    let files = folders.flat_map(|folder| extensions.map(|it| find_files(folder, it))).flatten();
    let mut checked = 0;
    // Recorded files stay as they were.
    for file in files.filter(|file| !file.starts_with("cli/tests/compat/0.")) {
        let text = read(&file);
        for rest in text.split("docs/").skip(1) {
            let is_end = |c: char| !c.is_ascii_lowercase() && !"-/".contains(c);
            let (name, rest) = rest.split_at(rest.find(is_end).unwrap_or(0));
            if !name.is_empty() && rest.starts_with(".md") {
                let page = format!("docs/{name}.md");
                assert!(root().join(&page).exists(), "{file} names {page}, which is not there");
                checked += 1;
            }
        }
    }
    assert!(checked > 30, "only {checked} references were found");
}
