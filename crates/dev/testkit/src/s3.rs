//! S3 servers on loopback, and the `age` tool. `interop/tools.sh` installs them on demand.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

use crate::ports::Port;
use crate::skip::{self, Skip};
use crate::{Etcdctl, cache, guard, wait, web};

/// The access key of every test server. Garage requires this form.
pub const KEY_ID: &str = "GK0123456789abcdef01234567";
/// The secret of [`KEY_ID`].
pub const SECRET: &str = "5ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2e70001";
/// The bucket that every test server has.
pub const BUCKET: &str = "backups";

/// Returns the path of `program` from the package `tool`, and installs that if necessary.
pub fn tool(tool: &str, program: &str) -> Result<PathBuf, Skip> {
    skip::require_online()?;
    let interop = cache::workspace().join("interop");
    let installed = Command::new("bash")
        .arg(interop.join("tools.sh"))
        .arg(tool)
        .output();
    match installed {
        Ok(output) if output.status.success() => {
            Ok(interop.join("bin").join(tool).join("bin").join(program))
        }
        Ok(output) => {
            let stderr = String::from_utf8_lossy(&output.stderr);
            Err(Skip::new(format!(
                "{tool} cannot be installed: {}",
                stderr.lines().last().unwrap_or_default()
            )))
        }
        Err(error) => Err(Skip::new(format!("interop/tools.sh cannot run: {error}"))),
    }
}

/// A running S3 server with the bucket [`BUCKET`]. It is killed on drop.
#[derive(Debug)]
pub struct S3Server {
    command: Command,
    child: Option<Child>,
    /// The S3 port comes first.
    ports: [Port; 2],
    _dir: TempDir,
}

impl S3Server {
    /// Starts MinIO.
    pub fn minio() -> Result<Self, Skip> {
        let dir = TempDir::new().expect("a temporary directory");
        let ports = [Port::reserve(), Port::reserve()];
        // A directory in the drive is a bucket.
        std::fs::create_dir_all(dir.path().join("drive").join(BUCKET))
            .expect("the directory is writable");
        let mut command = Command::new(tool("minio", "minio")?);
        command
            .args([
                "server",
                "--quiet",
                "--address",
                &format!("127.0.0.1:{}", ports[0].number()),
            ])
            .arg(dir.path().join("drive"))
            .envs([("MINIO_ROOT_USER", KEY_ID), ("MINIO_ROOT_PASSWORD", SECRET)])
            .envs([("MINIO_UPDATE", "off"), ("MINIO_BROWSER", "off")])
            .env("HOME", dir.path());
        Ok(Self::launch(command, ports, dir))
    }

    /// Starts Garage, which accepts every conditional put.
    pub fn garage() -> Result<Self, Skip> {
        let dir = TempDir::new().expect("a temporary directory");
        let ports = [Port::reserve(), Port::reserve()];
        let home = dir.path().display();
        let [s3, rpc] = ports.each_ref().map(Port::number);
        let config = format!(
            "metadata_dir = '{home}/meta'\ndata_dir = '{home}/data'\ndb_engine = 'sqlite'\nreplication_factor = 1\n\
             rpc_bind_addr = '127.0.0.1:{rpc}'\nrpc_public_addr = '127.0.0.1:{rpc}'\nrpc_secret = '{SECRET}'\n\
             [s3_api]\ns3_region = 'us-east-1'\napi_bind_addr = '127.0.0.1:{s3}'\n"
        );
        let path = dir.path().join("garage.toml");
        std::fs::write(&path, config).expect("the directory is writable");
        let mut admin = Etcdctl::offline(tool("garage", "garage")?);
        admin
            .env
            .push(("GARAGE_CONFIG_FILE".to_owned(), path.display().to_string()));
        let server = Self::launch(admin.command(["server"]), ports, dir);
        let node = admin.ok(&["node", "id", "--quiet"]);
        admin.ok(&[
            "layout",
            "assign",
            "-z",
            "test",
            "-c",
            "1G",
            node.split('@').next().unwrap_or_default(),
        ]);
        admin.ok(&["layout", "apply", "--version", "1"]);
        admin.ok(&["bucket", "create", BUCKET]);
        admin.ok(&["key", "import", "--yes", KEY_ID, SECRET]);
        admin.ok(&[
            "bucket", "allow", "--read", "--write", BUCKET, "--key", KEY_ID,
        ]);
        Ok(server)
    }

    fn launch(mut command: Command, ports: [Port; 2], dir: TempDir) -> Self {
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        let mut server = Self {
            command,
            child: None,
            ports,
            _dir: dir,
        };
        server.start();
        server
    }

    /// Starts the server after [`S3Server::kill`], and waits until it serves.
    pub fn start(&mut self) {
        let child = self.command.spawn().expect("the S3 server can be started");
        guard::watch(&child);
        self.child = Some(child);
        let endpoint = format!("127.0.0.1:{}", self.ports[0].number());
        // A server that is ready rejects an anonymous request.
        let is_ready = || {
            web::try_send(&endpoint, "GET", "/backups", &[])
                .ok()
                .filter(|response| response.status == 403)
        };
        wait::until(wait::TIMEOUT, is_ready).expect("the S3 server becomes ready");
    }

    /// Kills the server.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            // It may have exited already.
            let _ = child.kill();
            let _ = child.wait();
            guard::release(child.id());
        }
    }

    /// Returns the variables with the endpoint and the key.
    pub fn environment(&self) -> Vec<(String, String)> {
        environment(self.ports[0].number())
    }
}

impl Drop for S3Server {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Returns the variables that lead a client to this loopback port with the test key, whatever the
/// test's own environment says. An empty variable counts as unset.
pub fn environment(port: u16) -> Vec<(String, String)> {
    let endpoint = format!("http://127.0.0.1:{port}");
    let set = [
        ("AWS_ENDPOINT_URL", endpoint.as_str()),
        ("AWS_ALLOW_HTTP", "true"),
        ("AWS_REGION", "us-east-1"),
        ("AWS_ACCESS_KEY_ID", KEY_ID),
        ("AWS_SECRET_ACCESS_KEY", SECRET),
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT", endpoint.as_str()),
        ("NO_PROXY", "*"),
    ];
    let inherited = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    let cleared = inherited
        .filter(|name| name.starts_with("AWS_"))
        .map(|name| (name, String::new()));
    cleared
        .chain(set.map(|(name, value)| (name.to_owned(), value.to_owned())))
        .collect()
}
