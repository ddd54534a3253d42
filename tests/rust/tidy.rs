//! Scans the repository for forbidden dependencies, names and words, and for lines that are too long.

mod code;
mod planted;
mod rules;

use rules::{BASE_FOLDERS, Breach, extension_methods, inspect};
use std::fs;
use std::path::Path;

/// Folders to scan, with the file endings that count there.
const ROOMS: &[(&str, &[&str])] = &[
    ("src", &["rs"]),
    ("python", &["py", "pyi"]),
    ("proto", &["proto"]),
    ("docs", &["md"]),
    ("examples", &["py", "ipynb", "md"]),
    ("benches", &["py", "rs", "md"]),
];
/// Single files to scan.
const PAGES: &[&str] = &[
    "README.md",
    "ARCHITECTURE.md",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "SECURITY.md",
    "Makefile",
    ".ci/run",
    "Cargo.toml",
    "pyproject.toml",
    "deny.toml",
    "clippy.toml",
    "build.rs",
];
/// A deeper folder indicates a loop of links.
const MAX_DEPTH: usize = 12;

#[test]
fn the_house_is_in_order() {
    let files = repository();
    let sources = files.iter().filter(|(path, _)| path.starts_with("src/")).count();
    assert!(sources >= 10, "only {sources} files found below src/: the scan itself is broken");
    for folder in BASE_FOLDERS {
        assert!(files.iter().any(|(path, _)| path.starts_with(folder)), "{folder} has moved");
    }
    let mut breaches: Vec<Breach> =
        files.iter().flat_map(|(path, text)| inspect(path, text)).collect();
    breaches.extend(extension_methods(&files));
    let lines: Vec<String> =
        breaches.iter().map(|b| format!("  {}: {}", b.place, b.problem)).collect();
    assert!(breaches.is_empty(), "{} breaches:\n{}", lines.len(), lines.join("\n"));
}

#[test]
fn the_map_of_the_base_names_files_and_tests_that_exist() {
    let (root, mut files) = (Path::new(env!("CARGO_MANIFEST_DIR")), repository());
    collect(root, &root.join("tests/rust"), &["rs"], 0, &mut files);
    let page = fs::read_to_string(root.join("ARCHITECTURE.md")).unwrap();
    let base = page.split("\n## ").find(|part| part.starts_with("The base")).unwrap();
    let rows = base.lines().filter(|line| line.starts_with('|'));
    let names: Vec<&str> = rows.flat_map(|row| row.split('`').skip(1).step_by(2)).collect();
    assert!(names.len() > 50, "{names:?}");
    for name in names {
        let is_function = name.chars().all(|c| c.is_ascii_lowercase() || c == '_');
        let exists = if name.contains(['/', '.']) {
            files.iter().any(|(path, _)| path.contains(&format!("/{name}")))
        } else {
            !is_function || files.iter().any(|(_, text)| text.contains(&format!("fn {name}(")))
        };
        assert!(exists, "ARCHITECTURE.md names `{name}`");
    }
}

/// All files to scan, by path from the root of the repository.
fn repository() -> Vec<(String, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut files = Vec::new();
    for (room, endings) in ROOMS {
        collect(root, &root.join(room), endings, 0, &mut files);
    }
    for page in PAGES {
        if let Ok(text) = fs::read_to_string(root.join(page)) {
            files.push(((*page).to_owned(), text));
        }
    }
    files.sort();
    files
}

fn collect(
    root: &Path,
    folder: &Path,
    endings: &[&str],
    depth: usize,
    files: &mut Vec<(String, String)>,
) {
    let Ok(entries) = fs::read_dir(folder) else { return };
    for path in entries.flatten().map(|entry| entry.path()) {
        let ending = path.extension().and_then(|ending| ending.to_str()).unwrap_or("");
        if path.is_dir() && depth < MAX_DEPTH {
            collect(root, &path, endings, depth + 1, files);
        } else if endings.contains(&ending)
            && let (Ok(text), Ok(short)) = (fs::read_to_string(&path), path.strip_prefix(root))
        {
            files.push((short.display().to_string(), text));
        }
    }
}
