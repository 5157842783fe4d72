//! Memory, CPU, disk and system data of the host, for `/v1/agent/host`.
//!
//! Most of it is in `/proc`, which only Linux has. A value that cannot be read is zero and named in
//! `Errors`.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::SystemTime;

use procfs_core::{CpuInfo, FromRead as _, Meminfo, Uptime};
use serde_json::{Value, json};

/// Collects the memory, processors, disk and operating system of this host, under Consul's field
/// names. A source that cannot be read is listed in `Errors`.
#[must_use]
pub fn read() -> Value {
    let mut errors = Vec::new();
    let memory = memory(noting(&mut errors, "/proc/meminfo", Meminfo::from_file).as_ref());
    let processors = noting(&mut errors, "/proc/cpuinfo", CpuInfo::from_file)
        .as_ref()
        .map(processors)
        .unwrap_or_default();
    let uptime = noting(&mut errors, "/proc/uptime", Uptime::from_file)
        .map_or(0, |up| up.uptime_duration().as_secs());

    let os_release = release(
        &noting(&mut errors, "/etc/os-release", std::fs::read_to_string).unwrap_or_default(),
    );
    let system = noting(&mut errors, "uname", |_| nix::sys::utsname::uname());
    let hostname = system
        .as_ref()
        .map(|system| system.nodename().to_string_lossy())
        .unwrap_or_default();
    let kernel = system
        .as_ref()
        .map(|system| system.release().to_string_lossy())
        .unwrap_or_default();
    let now = SystemTime::now()
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default();
    let text = |key: &str| os_release.get(key).cloned().unwrap_or_default();

    let disk = noting(&mut errors, "/", nix::sys::statvfs::statvfs).map(|found| {
        disk(
            found.fragment_size(),
            [
                found.blocks(),
                found.blocks_free(),
                found.blocks_available(),
                found.files(),
                found.files_free(),
            ],
        )
    });

    let errors = if errors.is_empty() {
        Value::Null
    } else {
        json!(errors)
    };
    json!({
        "Memory": memory,
        "CPU": processors,
        "Disk": disk,
        "Host": {
            "hostname": hostname,
            "os": std::env::consts::OS,
            "platform": text("ID"),
            "platformFamily": text("ID"),
            "platformVersion": text("VERSION_ID"),
            "kernelVersion": kernel,
            "kernelArch": std::env::consts::ARCH,
            "uptime": uptime,
            "bootTime": now.as_secs().saturating_sub(uptime),
            "procs": processes(),
            "virtualizationSystem": "",
            "virtualizationRole": "",
            "hostId": "",
        },
        "CollectionTime": u64::try_from(now.as_nanos()).unwrap_or(u64::MAX),
        "Errors": errors,
    })
}

/// Reads from a source; a failure is added to `errors`.
fn noting<'s, T, E: Display>(
    errors: &mut Vec<String>,
    source: &'s str,
    read: impl FnOnce(&'s str) -> Result<T, E>,
) -> Option<T> {
    read(source)
        .inspect_err(|error| errors.push(format!("{source}: {error}")))
        .ok()
}

/// The memory statistics, in bytes. A missing value counts as zero.
fn memory(info: Option<&Meminfo>) -> Value {
    let total = info.map_or(0, |info| info.mem_total);
    let available = info.and_then(|info| info.mem_available).unwrap_or(0);
    let used = info.map_or(0, |info| {
        total.saturating_sub(info.mem_free + info.buffers + info.cached)
    });
    let mut shown = json!({
        "total": total, "available": available, "used": used, "usedPercent": percent(used, total),
        // Memory statistics that exist only on BSD.
        "wired": 0, "laundry": 0,
    });

    let rows = [
        ("free", info.map(|info| info.mem_free)),
        ("active", info.map(|info| info.active)),
        ("inactive", info.map(|info| info.inactive)),
        ("buffers", info.map(|info| info.buffers)),
        ("cached", info.map(|info| info.cached)),
        ("dirty", info.map(|info| info.dirty)),
        ("writeBack", info.map(|info| info.writeback)),
        ("writeBackTmp", info.and_then(|info| info.writeback_tmp)),
        ("shared", info.and_then(|info| info.shmem)),
        ("slab", info.map(|info| info.slab)),
        ("sreclaimable", info.and_then(|info| info.s_reclaimable)),
        ("sunreclaim", info.and_then(|info| info.s_unreclaim)),
        ("mapped", info.map(|info| info.mapped)),
        ("pageTables", info.and_then(|info| info.page_tables)),
        ("swapTotal", info.map(|info| info.swap_total)),
        ("swapFree", info.map(|info| info.swap_free)),
        ("swapCached", info.map(|info| info.swap_cached)),
        ("commitLimit", info.and_then(|info| info.commit_limit)),
        ("committedAS", info.map(|info| info.committed_as)),
        ("highTotal", info.and_then(|info| info.high_total)),
        ("highFree", info.and_then(|info| info.high_free)),
        ("lowTotal", info.and_then(|info| info.low_total)),
        ("lowFree", info.and_then(|info| info.low_free)),
        ("vmallocTotal", info.map(|info| info.vmalloc_total)),
        ("vmallocUsed", info.map(|info| info.vmalloc_used)),
        ("vmallocChunk", info.map(|info| info.vmalloc_chunk)),
        ("hugePagesTotal", info.and_then(|info| info.hugepages_total)),
        ("hugePagesFree", info.and_then(|info| info.hugepages_free)),
        ("hugePageSize", info.and_then(|info| info.hugepagesize)),
    ];
    for (name, value) in rows {
        shown[name] = value.unwrap_or(0).into();
    }
    shown
}

/// One entry per CPU.
fn processors(info: &CpuInfo) -> Vec<Value> {
    (0..info.num_cores())
        .filter_map(|cpu| info.get_info(cpu))
        .filter(|row| row.contains_key("processor"))
        .map(|row| {
            let of = |name: &str| row.get(name).copied().unwrap_or("");
            let number = |name: &str| of(name).parse::<u64>().unwrap_or(0);
            let flags: Vec<&str> = of("flags").split_whitespace().collect();
            json!({
                "cpu": number("processor"),
                "vendorId": of("vendor_id"),
                "family": of("cpu family"),
                "model": of("model"),
                "modelName": of("model name"),
                "stepping": number("stepping"),
                "physicalId": of("physical id"),
                "coreId": of("core id"),
                "cores": number("cpu cores").max(1),
                "mhz": of("cpu MHz").parse::<f64>().unwrap_or(0.0),
                "cacheSize": of("cache size").trim_end_matches(" KB").parse::<u64>().unwrap_or(0),
                "microcode": of("microcode"),
                "flags": flags,
            })
        })
        .collect()
}

/// `/etc/os-release` (freedesktop.org, os-release).
fn release(text: &str) -> BTreeMap<String, String> {
    let pairs = text.lines().filter_map(|line| line.split_once('='));
    pairs
        .map(|(name, value)| (name.to_owned(), value.trim_matches('"').to_owned()))
        .collect()
}

/// The number of processes.
fn processes() -> usize {
    let Ok(entries) = std::fs::read_dir("/proc") else {
        return 0;
    };
    let is_number = |name: &std::ffi::OsStr| name.as_encoded_bytes().iter().all(u8::is_ascii_digit);
    entries
        .flatten()
        .filter(|entry| is_number(&entry.file_name()))
        .count()
}

/// The number of files that this process has open; 0 where the system does not list them.
pub(crate) fn open_files() -> usize {
    let directory = if cfg!(target_os = "linux") {
        "/proc/self/fd"
    } else {
        "/dev/fd"
    };
    std::fs::read_dir(directory).map_or(0, Iterator::count)
}

/// The `counts` have 64 bits on Linux, and 32 on macOS.
fn disk(unit: u64, counts: [impl Into<u64>; 5]) -> Value {
    let [blocks, free, available, files, files_free]: [u64; 5] = counts.map(Into::into);
    let total = blocks * unit;
    let used = blocks.saturating_sub(free) * unit;
    let files_used = files.saturating_sub(files_free);
    json!({
        "path": "/",
        "fstype": "",
        "total": total,
        "free": available * unit,
        "used": used,
        "usedPercent": percent(used, used + available * unit),
        "inodesTotal": files,
        "inodesUsed": files_used,
        "inodesFree": files_free,
        "inodesUsedPercent": percent(files_used, files),
    })
}

fn percent(part: u64, whole: u64) -> f64 {
    if whole == 0 {
        0.0
    } else {
        part as f64 * 100.0 / whole as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn system_files_are_parsed() {
        let zeros = "SwapCached Active Inactive SwapTotal SwapFree Dirty Writeback Mapped Slab \
                     Committed_AS VmallocTotal VmallocUsed VmallocChunk ";
        let text = zeros.replace(' ', ": 0 kB\n")
            + "MemTotal: 100 kB\nMemFree: 20 kB\nBuffers: 10 kB\nCached: 20 kB\n";
        let memory = memory(Some(&Meminfo::from_read(text.as_bytes()).unwrap()));
        assert_eq!(
            (&memory["total"], &memory["used"]),
            (&json!(102_400), &json!(51_200))
        );
        assert_eq!(memory["usedPercent"], json!(50.0));
        let text =
            "processor\t: 0\nmodel name\t: X\nflags : a b\n\nprocessor : 1\ncpu MHz : 2.5\n\n";
        let processors = processors(&CpuInfo::from_read(text.as_bytes()).unwrap());
        assert_eq!(
            (processors.len(), &processors[0]["flags"]),
            (2, &json!(["a", "b"]))
        );
        assert_eq!(processors[1]["mhz"], json!(2.5));
        assert_eq!(
            release("ID=debian\nVERSION_ID=\"12\"\n")["VERSION_ID"],
            "12"
        );
        assert_eq!(disk(512, [100_u64, 50, 40, 10, 5])["used"], json!(25_600));
    }

    #[test]
    fn malformed_system_files_give_zeros() {
        let mut errors = Vec::new();
        let info = noting(&mut errors, "meminfo", |_| Meminfo::from_read(&b"?"[..]));
        assert_eq!(
            (&memory(info.as_ref())["usedPercent"], errors.len()),
            (&json!(0.0), 1)
        );
        assert!(processors(&CpuInfo::from_read(&b""[..]).unwrap()).is_empty());
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: /proc")]
    fn data_of_this_host_is_read() {
        let host = read();
        assert!(host["Memory"]["total"].as_u64() > Some(0), "{host}");
        assert!(host["Disk"]["total"].as_u64() > Some(0), "{host}");
        assert!(
            host["Host"]["hostname"]
                .as_str()
                .is_some_and(|name| !name.is_empty()),
            "{host}"
        );
    }
}
