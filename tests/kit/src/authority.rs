//! Certificates for tests, from the program `openssl`.

use std::path::{Path, PathBuf};
use std::process::Command;

/// A certificate authority, with the files `NAME.pem` and `NAME.key` in a folder.
pub struct Authority {
    openssl: PathBuf,
    folder: PathBuf,
    name: String,
}

impl Authority {
    /// Creates an authority.
    pub fn new(openssl: &Path, folder: &Path, name: &str) -> Self {
        let authority = Self { openssl: openssl.into(), folder: folder.into(), name: name.into() };
        authority.create(name, "");
        authority
    }

    /// Returns the path of its own certificate.
    pub fn file(&self) -> PathBuf {
        self.folder.join(format!("{}.pem", self.name))
    }

    /// Writes `NAME.pem` and `NAME.key` for a host, such as `DNS:localhost` or `IP:127.0.0.1`.
    pub fn issue(&self, name: &str, host: &str) {
        let issuer = format!("-CA {0}.pem -CAkey {0}.key", self.name);
        self.create(
            name,
            &format!("{issuer} -addext subjectAltName={host} -addext basicConstraints=CA:FALSE"),
        );
    }

    fn create(&self, name: &str, flags: &str) {
        let key = "-nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256";
        let arguments =
            format!("req -x509 {key} -subj /CN={name} -keyout {name}.key -out {name}.pem {flags}");
        let mut openssl = Command::new(&self.openssl);
        openssl.current_dir(&self.folder).args(arguments.split_whitespace());
        let output = openssl.output().expect("openssl starts");
        assert!(output.status.success(), "{output:?}");
    }
}
