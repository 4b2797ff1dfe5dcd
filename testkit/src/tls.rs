//! Certificates for `localhost` and for who connects to it.

use std::path::PathBuf;
use std::process::Command;

use crate::TempDir;
use crate::tier::refuse_in_quick_tier;

/// The usual key, as `openssl req -newkey` takes it.
const KEY: &str = "ec -pkeyopt ec_paramgen_curve:prime256v1";
const LEAF: &str = "basicConstraints=CA:FALSE";
const LOCALHOST: &str = "subjectAltName=DNS:localhost";

/// A certificate authority of its own and a server certificate for `localhost` and 127.0.0.1, all PEM files.
#[derive(Debug)]
pub struct Tls {
    dir: TempDir,
}

impl Tls {
    /// Makes them with the `openssl` command.
    ///
    /// # Panics
    /// When it is not installed.
    pub fn generate() -> Self {
        refuse_in_quick_tier("openssl");
        let tls = Self { dir: TempDir::new() };
        tls.openssl(&format!(
            "req -x509 -newkey {KEY} -nodes -keyout ca.key -out ca.pem -days 30 -subj /CN=celeriac-test-authority \
             -addext keyUsage=keyCertSign"
        ));
        tls.issue("server", KEY, &format!("{LOCALHOST},IP:127.0.0.1"));
        tls
    }

    /// A certificate for a client of this name, and its key.
    ///
    /// # Panics
    /// When the `openssl` command fails.
    pub fn client(&self, name: &str) -> (PathBuf, PathBuf) {
        self.request(name, name, KEY);
        self.sign(name, "ca", &format!("extendedKeyUsage=clientAuth\n{LEAF}"));
        (self.dir.path().join(format!("{name}.pem")), self.dir.path().join(format!("{name}.key")))
    }

    /// The authority's certificate, for the client.
    pub fn authority(&self) -> PathBuf {
        self.dir.path().join("ca.pem")
    }

    /// The server's certificate.
    pub fn certificate(&self) -> PathBuf {
        self.dir.path().join("server.pem")
    }

    /// The server's key.
    pub fn key(&self) -> PathBuf {
        self.dir.path().join("server.key")
    }

    /// A file in the folder of the certificates.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Makes `FILE.pem` and `FILE.key` for the common name `localhost`, signed by the authority. `key` is the
    /// argument of `openssl req -newkey`.
    ///
    /// # Panics
    /// When the `openssl` command fails.
    pub fn issue(&self, file: &str, key: &str, extension: &str) {
        self.request(file, "localhost", key);
        self.sign(file, "ca", &format!("{extension}\n{LEAF}"));
    }

    /// Adds certificates as people make them. Each has a `.pem` and a `.key` file, and the common name `localhost`.
    ///
    /// | name | certificate |
    /// |---|---|
    /// | `self` | self-signed, without alternative names |
    /// | `no-san`, `v1` | without alternative names; without any extension, which is X.509 v1 before OpenSSL 3.2 |
    /// | `other` | with the alternative name `broker` only |
    /// | `expired`, `weak` | expired; with an RSA key of 1024 bits |
    /// | `chained` | issued by `intermediate`, which follows it in the file |
    /// | `client` | for clients only. `with-key.pem` also has its key; `locked.key` has the password `word`. |
    ///
    /// The folder `hashed` has the authority under the name that OpenSSL looks for.
    ///
    /// # Panics
    /// When the `openssl` command fails.
    pub fn add_variants(&self) {
        self.openssl(&format!(
            "req -x509 -newkey {KEY} -nodes -keyout self.key -out self.pem -subj /CN=localhost"
        ));
        self.issue("no-san", KEY, "");
        self.issue("other", KEY, "subjectAltName=DNS:broker");
        self.issue("weak", "rsa:1024", LOCALHOST);
        self.issue("client", KEY, "extendedKeyUsage=clientAuth");
        self.issue_expired();
        for (file, name, issuer, extensions) in [
            ("v1", "localhost", "ca", ""),
            ("intermediate", "intermediate", "ca", "basicConstraints=critical,CA:TRUE\nkeyUsage=keyCertSign"),
            ("chained", "localhost", "intermediate", LOCALHOST),
            (
                "team",
                "team",
                "ca",
                "basicConstraints=critical,CA:TRUE\nnameConstraints=permitted;DNS:team.test",
            ),
            ("in-team", "mq.team.test", "team", ""),
            ("outside-team", "mq.bank.test", "team", ""),
        ] {
            self.request(file, name, KEY);
            self.sign(file, issuer, extensions);
        }
        let read = |name| std::fs::read_to_string(self.path(name)).expect("a file of openssl");
        for (file, issuer) in [
            ("chained.pem", "intermediate.pem"),
            ("in-team.pem", "team.pem"),
            ("outside-team.pem", "team.pem"),
        ] {
            self.dir.write(file, read(file) + &read(issuer));
        }
        self.dir.write("with-key.pem", read("client.pem") + &read("client.key"));
        self.openssl("pkey -in client.key -aes256 -passout pass:word -out locked.key");
        std::fs::create_dir(self.path("hashed")).expect("a folder");
        self.dir.write("hashed/ca.pem", read("ca.pem"));
        self.openssl("rehash hashed");
    }

    /// Only `openssl ca` takes dates in every version. A certificate of 0 days is valid for its first second.
    fn issue_expired(&self) {
        self.request("expired", "localhost", KEY);
        self.dir.write("expired.ext", LOCALHOST);
        self.dir.write("issued.txt", "");
        self.dir.write(
            "ca.cnf",
            "[own]\ndatabase=issued.txt\nrand_serial=yes\npolicy=names\n[names]\ncommonName=supplied\n",
        );
        self.openssl(
            "ca -batch -notext -config ca.cnf -name own -cert ca.pem -keyfile ca.key -md sha256 -outdir . \
             -startdate 20200101000000Z -enddate 20200102000000Z -extfile expired.ext -in expired.csr -out expired.pem",
        );
    }

    fn request(&self, file: &str, name: &str, key: &str) {
        self.openssl(&format!(
            "req -newkey {key} -nodes -keyout {file}.key -out {file}.csr -subj /CN={name}"
        ));
    }

    fn sign(&self, file: &str, issuer: &str, extensions: &str) {
        self.dir.write(&format!("{file}.ext"), extensions);
        let extensions = if extensions.is_empty() { String::new() } else { format!("-extfile {file}.ext") };
        self.openssl(&format!(
            "x509 -req -in {file}.csr -CA {issuer}.pem -CAkey {issuer}.key -CAcreateserial -days 30 {extensions} \
             -out {file}.pem"
        ));
    }

    fn openssl(&self, words: &str) {
        let output =
            Command::new("openssl").args(words.split_whitespace()).current_dir(self.dir.path()).output();
        let output = output.unwrap_or_else(|error| panic!("openssl (run `cargo xtask setup`): {error}"));
        assert!(output.status.success(), "openssl {words}:\n{}", String::from_utf8_lossy(&output.stderr));
    }
}
