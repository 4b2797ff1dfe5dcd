//! libpq's password file (libpq's manual, "The Password File").

use std::fs;

/// The password for a host, port, database and user. It is read for each connection, so it may be renewed in between.
pub(crate) async fn look_up(path: String, wanted: [String; 4]) -> Option<String> {
    let read = move || {
        let file = fs::metadata(&path).ok()?;
        if !file.is_file() || is_exposed(&file) {
            tracing::warn!("The password file {path} is ignored: it must be a plain file with the mode 0600");
            return None;
        }
        find(&fs::read_to_string(path).ok()?, &wanted)
    };
    tokio::task::spawn_blocking(read).await.ok()?
}

fn is_exposed(file: &fs::Metadata) -> bool {
    std::os::unix::fs::MetadataExt::mode(file) & 0o077 != 0
}

/// The password in the first matching line of the form `host:port:database:user:password`. A `*` matches any value.
fn find(text: &str, wanted: &[String; 4]) -> Option<String> {
    text.lines().filter(|line| !line.starts_with('#')).find_map(|mut line| {
        for value in wanted {
            let (own, rest) = field(line);
            if !line.starts_with("*:") && own != *value {
                return None;
            }
            line = rest?;
        }
        Some(field(line).0)
    })
}

/// Splits off a line's first field and unescapes it. Returns the field, and the rest after its colon.
fn field(line: &str) -> (String, Option<&str>) {
    let (mut letters, mut field) = (line.chars(), String::new());
    while let Some(letter) = letters.next() {
        match letter {
            ':' => return (field, Some(letters.as_str())),
            '\\' => field.push(letters.next().unwrap_or(letter)),
            _ => field.push(letter),
        }
    }
    (field, None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_line_that_fits_has_the_password() {
        let text =
            "#*:*:*:*:comment\nshort:1\n\\:\\:1:5432:*:ann:a\\:b\\\\:more\n\\*:*:*:*:star\n*:*:shop:*:any";
        let found =
            |host: &str, database: &str| find(text, &[host, "5432", database, "ann"].map(str::to_owned));
        assert_eq!(found("::1", "shop").as_deref(), Some(r"a:b\"));
        assert_eq!(found("other", "shop").as_deref(), Some("any"));
        assert_eq!(found("short", "other"), None);
    }
}
