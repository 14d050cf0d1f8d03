//! The file systems on all disks of this machine, mounted or not. The kernel lists the devices, and `blkid` reads them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::sync_channel;
use std::sync::{Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;
use std::{fs, io};

use crate::model::volumes::root::{Attached, FileSystem};

/// How long the disks may take to answer.
const PATIENCE: Duration = Duration::from_secs(5);
/// The exit code of `blkid` if no device has a file system.
const NOTHING_FOUND: i32 = 2;

/// Whether the number that `stat -f` shows for a kind of file system follows from its UUID. XFS gives the number of its device.
pub(super) fn has_number(kind: &str) -> bool {
    matches!(kind, "ext2" | "ext3" | "ext4")
}

/// That number, as [`Disk::id`](crate::model::volumes::root::Disk::id) has it.
fn number_of(uuid: &str) -> Option<String> {
    let bytes = u128::from_str_radix(&uuid.replace('-', ""), 16).ok()?.to_be_bytes();
    let halves = [bytes.first_chunk()?, bytes.last_chunk()?].map(|half| u64::from_le_bytes(*half));
    let [first, second] = halves;
    Some(format!("{:x}", (first ^ second).rotate_left(32)))
}

/// The paths of the devices that could be mounted, each with what it shares only with other paths to the same disk. `listed`: the kernel's
/// folder of block devices.
fn devices(listed: &Path) -> io::Result<BTreeMap<String, String>> {
    let device = |entry: fs::DirEntry| {
        let (name, own) = (entry.file_name().into_string().ok()?, fs::canonicalize(entry.path()).ok()?);
        let read = |folder: &Path, file: &str| {
            fs::read_to_string(folder.join(file)).ok().filter(|text| !text.trim().is_empty())
        };
        let partition = read(&own, "partition");
        let disk = if partition.is_some() { own.parent()? } else { &own };

        // A member of a RAID, or a path below a multipath device. The device above it has the file system.
        let is_held = |folder: &Path| fs::read_dir(folder.join("holders")).is_ok_and(|mut all| all.next().is_some());
        // Drives for floppy disks and CDs are slow to answer.
        let is_drive = name.starts_with("fd") || name.starts_with("sr");
        if is_drive || is_held(&own) || is_held(disk) || read(&own, "size")?.trim() == "0" {
            return None;
        }

        let of_file = || Some(read(disk, "loop/backing_file")? + &read(disk, "loop/offset")?);
        let hardware = read(disk, "wwid").or_else(|| read(disk, "device/wwid")).or_else(of_file);
        let identity = hardware.map_or_else(|| name.clone(), |hardware| hardware + &partition.unwrap_or_default());
        Some((format!("/dev/{}", name.replace('!', "/")), identity))
    };
    Ok(fs::read_dir(listed)?.flatten().filter_map(device).collect())
}

/// Reads what `blkid -o export` prints. `identity`: what a device shares only with other paths to its disk.
pub(crate) fn parse(exported: &str, identity: impl Fn(&str) -> String) -> BTreeMap<String, FileSystem> {
    let mut found = BTreeMap::new();
    let mut disks = BTreeMap::<_, BTreeSet<_>>::new();
    for device in exported.split("\n\n") {
        let value = |key: &str| device.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
        let (Some(path), Some(uuid)) = (value("DEVNAME"), value("UUID")) else { continue };
        let id = if value("TYPE").is_some_and(has_number) { number_of(uuid) } else { Some(uuid.to_owned()) };
        let Some(id) = id else { continue };

        // The members of a btrfs share its UUID, and each has a further UUID. A snapshot of a member has both.
        let of_member = disks.entry((uuid, value("UUID_SUB"))).or_default();
        of_member.insert(identity(path));
        let system = found.entry(id).or_insert_with(|| FileSystem { uuid: uuid.to_owned(), has_twin: false });
        system.has_twin |= of_member.len() > 1;
    }
    found
}

/// Whether the output of `blkid -o export` has only whole lines with a key and a value.
fn is_whole(exported: &str) -> bool {
    (exported.is_empty() || exported.ends_with('\n'))
        && exported.lines().all(|line| line.is_empty() || line.contains('='))
}

/// What `blkid -o export` prints. A part of a UUID would look like another disk.
pub(super) fn blkid<'a>(arguments: impl IntoIterator<Item = &'a str>) -> io::Result<String> {
    static HAS_WARNED: AtomicBool = AtomicBool::new(false);
    let done = Command::new("blkid").args(["-o", "export"]).args(arguments).output()?;
    let exported = String::from_utf8_lossy(&done.stdout);
    if matches!(done.status.code(), Some(0 | NOTHING_FOUND)) && is_whole(&exported) {
        return Ok(exported.into_owned());
    }
    if !HAS_WARNED.swap(true, Ordering::Relaxed) {
        tracing::warn!("blkid has failed, or its output is invalid ({}): volumes keep their known disks", done.status);
    }
    Err(io::Error::other("blkid has failed"))
}

fn probe() -> io::Result<BTreeMap<String, FileSystem>> {
    let devices = devices(Path::new("/sys/class/block"))?;
    // Not from its cache, which has the disks that had these names before.
    let exported = blkid(["-c", "/dev/null"].into_iter().chain(devices.keys().map(String::as_str)))?;

    // It names a device of the device mapper by a link.
    let identity = |path: &str| {
        let known = fs::canonicalize(path).ok().and_then(|path| devices.get(path.to_str()?).cloned());
        known.unwrap_or_else(|| path.to_owned())
    };
    Ok(parse(&exported, identity))
}

/// Reads all disks. A disk that hangs, and may have nothing to do with any volume, holds up only the first call.
pub(super) fn attached() -> Attached {
    static OVERDUE: Mutex<Vec<JoinHandle<()>>> = Mutex::new(Vec::new());
    let overdue = || OVERDUE.lock().unwrap_or_else(PoisonError::into_inner);
    let unknown = Attached { is_unknown: true, ..Attached::default() };
    overdue().retain(|thread| !thread.is_finished());
    if !overdue().is_empty() {
        return unknown;
    }

    let (result, received) = sync_channel(1);
    let Ok(thread) = thread::Builder::new().spawn(move || _ = result.send(probe())) else { return unknown };
    match received.recv_timeout(PATIENCE) {
        Ok(Ok(file_systems)) => Attached { file_systems, is_unknown: false },
        // Without `blkid` or the kernel's list, no wait would ever end.
        Ok(Err(error)) if error.kind() == io::ErrorKind::NotFound => Attached::default(),
        Ok(Err(_)) => unknown,
        Err(_) => {
            overdue().push(thread);
            unknown
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;
    use crate::random::numbers;

    #[test]
    fn paths_to_one_disk_are_alike_and_the_parts_of_another_device_are_left_out() {
        let dir = tempfile::tempdir().unwrap();
        let listed = dir.path().join("class");
        fs::create_dir(&listed).unwrap();
        let add = |path: &str, files: &[(&str, &str)]| {
            let folder = dir.path().join(path);
            for (file, text) in [("size", "8\n")].iter().chain(files) {
                fs::create_dir_all(folder.join(file).parent().unwrap()).unwrap();
                fs::write(folder.join(file), text).unwrap();
            }
            symlink(&folder, listed.join(folder.file_name().unwrap())).unwrap();
        };
        for (disk, wwid) in [("sda", "one"), ("sdb", "one"), ("sdc", "two"), ("sdd", "\n"), ("sde", "\n")] {
            add(disk, &[("device/wwid", wwid)]);
            add(&format!("{disk}/{disk}1"), &[("partition", "1")]);
        }
        add("sdf", &[("holders/dm-0", "")]);
        add("sdf/sdf1", &[("partition", "1")]);
        add("vda", &[("holders/md0", "")]);
        add("loop0", &[("size", "0\n")]);
        add("md0", &[]);

        let found = devices(&listed).unwrap();
        let is_alike = |one: &str, other: &str| found[&format!("/dev/{one}")] == found[&format!("/dev/{other}")];
        assert!(is_alike("sda", "sdb") && is_alike("sda1", "sdb1"));
        assert!(!is_alike("sda", "sda1") && !is_alike("sda1", "sdc1") && !is_alike("sdd1", "sde1"));
        assert!(found.len() == 11 && found.contains_key("/dev/md0"), "{found:?}");
    }

    #[test]
    fn file_system_has_a_twin_only_if_two_disks_have_the_same_member_and_any_text_is_survived() {
        let mut random = numbers(1);
        for _ in 0..500 {
            // The path, the disk behind it, the file system, and the member.
            let all = Vec::from_iter((0..random(6)).map(|path| (path, random(4), random(3), random(2))));
            let text = |(path, disk, system, member): &(u32, u32, u32, u32)| {
                format!("DEVNAME=/dev/{path}-{disk}\nUUID_SUB=m-{member}\nPARTUUID=p\nUUID=u-{system}\nTYPE=btrfs\n")
            };
            let exported = Vec::from_iter(all.iter().map(text)).join("\n");
            let found = parse(&exported, |path| path.rsplit('-').next().unwrap().to_owned());

            assert_eq!(found.len(), BTreeSet::from_iter(all.iter().map(|one| one.2)).len());
            for (_, _, system, _) in &all {
                let own = || all.iter().filter(|one| one.2 == *system);
                let has_twin = own().any(|one| own().any(|other| one.3 == other.3 && one.1 != other.1));
                assert_eq!(found[&format!("u-{system}")].has_twin, has_twin, "{exported}");
            }
            let damaged = exported.replace("btrfs", "ext4").replace(['=', '\n', 'u'][random(3) as usize], "é");
            parse(&damaged, str::to_owned);
        }
    }

    #[test]
    fn ext4_is_found_by_the_number_that_the_kernel_makes_of_its_uuid() {
        let uuid = "df19f5bb-246c-4223-8c9f-208c7d5fc0d7";
        let found = parse(&format!("DEVNAME=/dev/sda\nUUID={uuid}\nTYPE=ext4\n"), str::to_owned);
        assert_eq!(found["37d58653f4823359"].uuid, uuid);
    }

    #[test]
    fn output_that_ends_within_a_line_or_has_other_text_is_not_whole() {
        let exported = "DEVNAME=/dev/sda\nUUID=5a-7b\n\nDEVNAME=/dev/sdb\nUUID=6c-8d\n";
        assert!(is_whole(exported) && is_whole(""));
        assert!(!is_whole(exported.trim_end_matches("8d\n")) && !is_whole("fan-map\n"));
    }
}
