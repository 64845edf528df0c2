//! The Unix socket of the client API.

use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use farm_core::{Problem, fact};
use farm_host::file;
use futures::Stream;
use futures::stream::unfold;
use tokio::net::{UnixListener, UnixStream};
use tokio::time::sleep;

/// Interval between checks that the socket file still exists.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often, and how far apart, a listener of the previous program is checked: two seconds in all.
const LISTENER_POLLS: u32 = 100;
const LISTENER_INTERVAL: Duration = Duration::from_millis(20);

/// Listens at `path`.
///
/// # Errors
/// `already_running` if another process listens there; otherwise `socket_failed`.
pub async fn bind(path: &Path) -> Result<UnixListener, Problem> {
    let shown = path.display();
    if is_taken(path).await {
        let fact = fact!("already_running", "another farmd answers at {shown}", shown);
        return Err(Problem::new("already_running", fact, "systemctl stop farmd"));
    }
    let failed = |e: io::Error| {
        let fact = fact!("socket_failed", "cannot listen on {shown}: {error}", shown, error = e);
        Problem::new("socket_failed", fact, format!("mkdir -p {}", path.parent().unwrap_or(path).display()))
    };
    if let Some(parent) = path.parent() {
        file::create_directories(parent, file::PUBLIC_DIRECTORY).map_err(failed)?;
    }
    // No process listens there, so an existing file was left by a daemon that died.
    let _ = fs::remove_file(path);
    let listener = UnixListener::bind(path).map_err(failed)?;
    // `bind` follows no link, and until this line the daemon's own umask keeps other users out.
    fs::set_permissions(path, fs::Permissions::from_mode(file::PRIVATE)).map_err(failed)?;
    Ok(listener)
}

/// Accepts connections on `listener`, which is bound to `path`. Binds again if the file is deleted, for example by a cleanup of
/// /run.
pub fn incoming(listener: UnixListener, path: PathBuf) -> impl Stream<Item = io::Result<UnixStream>> {
    let own = inode(&path);
    unfold((listener, path, own), |(mut listener, path, mut own)| async move {
        loop {
            tokio::select! {
                accepted = listener.accept() => {
                    return Some((accepted.map(|(stream, _)| stream), (listener, path, own)));
                }
                () = sleep(CHECK_INTERVAL) => {}
            }
            if own.is_some() && inode(&path) == own {
                continue;
            }
            match bind(&path).await {
                Ok(again) => {
                    tracing::warn!(path = %path.display(), "the socket file was deleted; it is created again");
                    (listener, own) = (again, inode(&path));
                }
                Err(problem) => tracing::error!("the socket file was deleted: {}", problem.fact),
            }
        }
    })
}

/// The inode number, which shows whether the file was replaced.
fn inode(path: &Path) -> Option<u64> {
    fs::metadata(path).map(|metadata| metadata.ino()).ok()
}

/// Whether a listener stays at `path`. After a restart or a kill, a child that was between fork and exec still has the sockets
/// and locks of the previous daemon. They all close when the child runs again.
async fn is_taken(path: &Path) -> bool {
    for _ in 0..LISTENER_POLLS {
        // `WouldBlock`: the backlog of a frozen daemon is full.
        if UnixStream::connect(path).await.is_err_and(|e| e.kind() != io::ErrorKind::WouldBlock) {
            return false;
        }
        sleep(LISTENER_INTERVAL).await;
    }
    true
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::pin::pin;
    use std::process::{Command, Stdio};

    use futures::StreamExt;

    use super::*;

    #[tokio::test]
    async fn a_deleted_socket_file_is_created_again() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("run/farmd.sock");
        let mut incoming = pin!(incoming(bind(&path).await.unwrap(), path.clone()));
        fs::remove_dir_all(path.parent().unwrap()).unwrap();
        let connected = async {
            while UnixStream::connect(&path).await.is_err() {
                sleep(Duration::from_millis(20)).await;
            }
        };
        let (accepted, ()) = futures::future::join(incoming.next(), connected).await;
        assert!(accepted.unwrap().is_ok());
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(bind(&path).await.unwrap_err().code, "already_running");
    }

    #[tokio::test]
    async fn a_listener_of_the_previous_program_is_waited_for() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("farmd.sock");
        let accept_once = "import socket, sys; s = socket.create_server(sys.argv[1], family=socket.AF_UNIX); print(); s.accept()";
        let mut previous = Command::new("python3")
            .args(["-uc", accept_once])
            .arg(&path)
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        previous.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        bind(&path).await.unwrap();
        assert!(previous.wait().unwrap().success());
    }
}
