//! A tar archive with a few small files, for Docker's `PUT /containers/ID/archive`.

use std::io;

/// Longest path of a file.
pub(crate) const PATH_BYTES_MAX: usize = 99;

/// A file for a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct File {
    /// Path without a slash at the beginning.
    pub(crate) path: String,
    pub(crate) mode: u32,
    pub(crate) owner: (u32, u32),
    pub(crate) data: Vec<u8>,
}

/// The archive. The caller has checked the lengths of the paths.
pub(crate) fn archive(files: &[File]) -> io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(Vec::new());
    for File { path, mode, owner: (user, group), data } in files {
        let mut header = tar::Header::new_ustar();
        header.set_size(data.len() as u64);
        header.set_mode(*mode);
        header.set_uid((*user).into());
        header.set_gid((*group).into());
        archive.append_data(&mut header, path, data.as_slice())?;
    }
    archive.into_inner()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use std::process::Command;

    use super::*;

    #[test]
    fn tar_extracts_the_files() {
        let dir = tempfile::tempdir().unwrap();
        let file =
            |path: &str, data: &[u8]| File { path: path.to_owned(), mode: 0o640, owner: (0, 0), data: data.to_vec() };
        let bytes = archive(&[file("etc/app.conf", b"port = 80\n"), file("motd", &[b'x'; 600])]).unwrap();
        let path = dir.path().join("files.tar");
        std::fs::write(&path, bytes).unwrap();
        let Ok(done) = Command::new("tar").arg("-xf").arg(&path).arg("-C").arg(dir.path()).status() else { return };
        assert!(done.success());
        assert_eq!(std::fs::read_to_string(dir.path().join("etc/app.conf")).unwrap(), "port = 80\n");
        assert_eq!(std::fs::read(dir.path().join("motd")).unwrap(), [b'x'; 600]);
    }
}
