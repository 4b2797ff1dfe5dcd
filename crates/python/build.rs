//! Lists the files of the Python package, which `src/host/package.rs` embeds.

use std::fmt::Write;
use std::path::Path;
use std::{env, fs, io};

fn main() -> io::Result<()> {
    let mut list = String::new();
    add(&env::current_dir()?.join("package"), "celeriac", &mut list)?;
    fs::write(Path::new(&env::var_os("OUT_DIR").unwrap_or_default()).join("files.rs"), format!("&[{list}]"))
}

fn add(path: &Path, name: &str, list: &mut String) -> io::Result<()> {
    if path.is_dir() {
        let mut entries = fs::read_dir(path)?.collect::<Result<Vec<_>, _>>()?;
        entries.sort_by_key(fs::DirEntry::file_name);
        for entry in entries {
            add(&entry.path(), &format!("{name}/{}", entry.file_name().display()), list)?;
        }
    } else if [".py", ".sql", ".lua"].iter().any(|ending| name.ends_with(ending)) {
        // A folder changes whenever Python writes its bytecode. A new module comes with a change of its importer.
        println!("cargo::rerun-if-changed={}", path.display());
        _ = writeln!(list, "({name:?}, include_bytes!({path:?})),");
    }
    Ok(())
}
