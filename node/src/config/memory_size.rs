//! Sizes of memory, which may be a percentage of what the process can use.

use std::fs;
use std::path::Path;
use std::str::FromStr;

use super::units::ByteSize;

/// Bytes: a [`ByteSize`], or a percentage such as `75%` of the cgroup's limit or the machine's memory, whichever is less.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct MemorySize(pub(super) u64);

impl FromStr for MemorySize {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let Some(percent) = text.trim().strip_suffix('%') else {
            return text
                .parse()
                .map(|ByteSize(bytes)| Self(bytes))
                .map_err(|error| error.to_string());
        };
        let percent = percent.trim_end().parse::<f64>().ok().filter(|it| *it > 0.0 && *it <= 100.0);
        let percent = percent.ok_or("a percentage is above 0 and at most 100")?;
        let available = available_bytes(|path| fs::read_to_string(path).ok());
        let available =
            available.ok_or("the size of the memory is unknown here: write a size, such as 4gb")?;
        // Zero would mean "no limit".
        Ok(Self(((available as f64 * percent / 100.0) as u64).max(1)))
    }
}

/// The memory that this process can allocate, also by its resource limits. `None` if the system does not say.
pub(crate) fn process_bytes_max() -> Option<u64> {
    let limits = fs::read_to_string("/proc/self/limits").unwrap_or_default();
    let soft_limit = |name| limits.split_once(name)?.1.split_whitespace().next()?.parse().ok();
    let available = available_bytes(|path| fs::read_to_string(path).ok());
    ["Max data size", "Max address space"].into_iter().filter_map(soft_limit).chain(available).min()
}

/// The lowest of the machine's memory and the limits of this process's cgroup and its ancestors. cgroups(7).
fn available_bytes(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let info = read(Path::new("/proc/meminfo"))?;
    let total = info.lines().find_map(|line| line.strip_prefix("MemTotal:")?.strip_suffix("kB"))?;
    let mut lowest = total.trim().parse::<u64>().ok()?.saturating_mul(1024);
    for line in read(Path::new("/proc/self/cgroup")).unwrap_or_default().lines() {
        let (mount, file, group) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", group] => ("/sys/fs/cgroup", "memory.max", group),
            [_, "memory", group] => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes", group),
            _ => continue,
        };
        // A container may see its own group at the mount point, whatever its path is.
        for ancestor in Path::new(group.trim_start_matches('/')).ancestors() {
            let limit = read(&Path::new(mount).join(ancestor).join(file));
            lowest = limit.and_then(|it| it.trim().parse().ok()).unwrap_or(u64::MAX).min(lowest);
        }
    }
    Some(lowest)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn available(files: &[(&str, &str)]) -> Option<u64> {
        let machine = [("/proc/meminfo", "MemTotal:  8 kB\nMemFree: 1 kB\n")];
        let all = [&machine, files].concat();
        available_bytes(|path| {
            all.iter().find(|it| Path::new(it.0) == path).map(|it| it.1.to_owned())
        })
    }

    #[test]
    fn the_lowest_limit_counts() {
        assert_eq!(available(&[]), Some(8192));
        let service = [
            ("/proc/self/cgroup", "0::/system.slice/hoard.service\n"),
            ("/sys/fs/cgroup/system.slice/hoard.service/memory.max", "max\n"),
            ("/sys/fs/cgroup/system.slice/memory.max", "4096\n"),
        ];
        assert_eq!(available(&service), Some(4096));
        let container = [
            ("/proc/self/cgroup", "5:cpu:/docker/a\n4:memory:/docker/a\n"),
            ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "2048\n"),
        ];
        assert_eq!(available(&container), Some(2048));
    }

    #[test]
    fn a_percentage_is_a_part_of_the_memory() {
        let bytes = |text: &str| text.parse().map(|MemorySize(bytes)| bytes);
        assert_eq!(bytes("50 %"), bytes("100%").map(|all| all / 2));
        assert_eq!(bytes("1.5gb"), Ok(3 << 29));
        for text in ["0%", "101%", "-5%", "NaN%", "%"] {
            assert!(bytes(text).is_err(), "{text}");
        }
    }
}
