//! Test certificates, created with the program `openssl`.

use std::fs;
use std::process::Command;

use tempfile::TempDir;

/// The arguments of `openssl req` for a new key that is fast to create.
const NEW_KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";

/// The arguments of `openssl req` for the certificate of a server on this machine.
pub const SERVER_EXTENSIONS: &str = "-addext basicConstraints=CA:FALSE \
     -addext subjectAltName=DNS:localhost,IP:127.0.0.1,IP:::1";

/// A certificate authority, `ca.crt` and `ca.key`, in a directory that is removed when it is dropped.
///
/// All methods panic if `openssl` fails.
#[derive(Debug)]
pub struct Authority {
    dir: TempDir,
}

/// The paths of a certificate and its key.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The certificate.
    pub cert: String,
    /// The private key.
    pub key: String,
}

impl Identity {
    /// The flags with which a node uses it.
    #[must_use]
    pub fn node_flags(&self) -> [&str; 4] {
        ["--tls-cert", &self.cert, "--tls-key", &self.key]
    }
}

impl Default for Authority {
    fn default() -> Self {
        Self::new()
    }
}

impl Authority {
    /// Creates an authority with a name and a key of its own.
    #[must_use]
    pub fn new() -> Self {
        let authority = Self { dir: TempDir::new().expect("the temporary directory is writable") };
        let name = authority.dir.path().file_name().unwrap_or_default().display();
        authority.openssl(&format!(
            "req -x509 {NEW_KEY} -subj /CN=authority{name} -addext keyUsage=keyCertSign \
             -keyout ca.key -out ca.crt"
        ));
        authority
    }

    /// The path of its own certificate.
    #[must_use]
    pub fn ca(&self) -> String {
        self.path("ca.crt")
    }

    /// Issues `server.crt` for `localhost`, `127.0.0.1` and `::1`. Replaces the files of an earlier call.
    #[must_use]
    pub fn server(&self) -> Identity {
        self.issue("server", SERVER_EXTENSIONS)
    }

    /// Issues a client certificate with this common name.
    #[must_use]
    pub fn client(&self, name: &str) -> Identity {
        self.issue(name, "-addext basicConstraints=CA:FALSE -addext extendedKeyUsage=clientAuth")
    }

    /// Issues `NAME.crt` and `NAME.key` for 30 days, with further arguments of `openssl req`.
    #[must_use]
    pub fn issue(&self, name: &str, args: &str) -> Identity {
        self.openssl(&format!(
            "req -x509 -CA ca.crt -CAkey ca.key {NEW_KEY} -subj /CN={name} -keyout {name}.key \
             -out {name}.crt {args}"
        ));
        self.identity(&format!("{name}.crt"), &format!("{name}.key"))
    }

    /// The paths of two files in its directory.
    #[must_use]
    pub fn identity(&self, cert: &str, key: &str) -> Identity {
        Identity { cert: self.path(cert), key: self.path(key) }
    }

    /// The path of a file in its directory.
    #[must_use]
    pub fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    /// The text of a file in its directory.
    #[must_use]
    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).expect("the file exists")
    }

    /// Writes a file in its directory.
    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.path(name), content).expect("the temporary directory is writable");
    }

    /// Runs `openssl` in its directory. Spaces separate the arguments.
    pub fn openssl(&self, args: &str) {
        let mut command = Command::new("openssl");
        let output = command.args(args.split_whitespace()).current_dir(&self.dir).output();
        let output = output.expect("openssl is installed");
        assert!(output.status.success(), "{args}: {}", String::from_utf8_lossy(&output.stderr));
    }
}
