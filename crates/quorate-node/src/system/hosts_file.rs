//! Manages lines in `/etc/hosts`, in a block between two comment lines. The rest of the file stays unchanged.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    net::IpAddr,
};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use quorate_plan::observation::HostsLine;

use crate::system::{
    durable::{self, FileError},
    paths::Paths,
};

/// The first line of the block.
const BEGIN: &str = "# BEGIN quorate: changes between these lines are overwritten";
/// The last line of the block.
const END: &str = "# END quorate";

const FILE: &str = "/etc/hosts";

/// The unit that adds the block again, and the link that starts it at boot.
pub(crate) const UNIT: &str = "quorate-hosts.service";
pub(crate) const UNIT_LINK: &str =
    "/etc/systemd/system/multi-user.target.wants/quorate-hosts.service";

/// The names and addresses in the block.
pub(crate) fn look(paths: &Paths) -> Result<BTreeMap<String, IpAddr>, FileError> {
    let text = durable::read_text(&paths.at(FILE))?.unwrap_or_default();
    Ok(parse(&text))
}

/// The IPv4 addresses for a name in the whole file. Empty if the name is not in it, or if the system's resolver does not use the file first.
pub(crate) fn resolve(paths: &Paths, name: &str) -> BTreeSet<IpAddr> {
    let read = |path: &str| {
        let text = durable::read_text(&paths.at(path)).ok().flatten();
        text.unwrap_or_default()
    };
    let switch = read("/etc/nsswitch.conf");
    let order = switch
        .lines()
        .find_map(|line| line.trim().strip_prefix("hosts:"));
    if order.is_some_and(|order| order.split_whitespace().next() != Some("files")) {
        return BTreeSet::new();
    }
    entries(read(FILE).lines())
        .filter(|(there, address)| there.eq_ignore_ascii_case(name) && address.is_ipv4())
        .map(|(_, address)| address)
        .collect()
}

/// Lines outside the block with an IPv4 address for a name. Quorate does not change them: their author has to.
pub(crate) fn others(paths: &Paths, name: &str) -> Result<BTreeSet<HostsLine>, FileError> {
    let text = durable::read_text(&paths.at(FILE))?.unwrap_or_default();
    let mut inside = false;
    let mut found = BTreeSet::new();
    for (number, line) in (1..).zip(text.lines()) {
        match line.trim() {
            BEGIN => inside = true,
            END => inside = false,
            _ if inside => {}
            line => {
                let its = entries([line].into_iter()).filter(|(there, address)| {
                    there.eq_ignore_ascii_case(name) && address.is_ipv4()
                });
                found.extend(its.map(|(_, address)| HostsLine { number, address }));
            }
        }
    }
    Ok(found)
}

/// All names with their addresses.
fn entries<'a>(lines: impl Iterator<Item = &'a str>) -> impl Iterator<Item = (&'a str, IpAddr)> {
    lines.flat_map(|line| {
        let names = line.split_once('#').map_or(line, |(names, _)| names);
        let mut words = names.split_whitespace();
        let address = words.next().and_then(|word| word.parse::<IpAddr>().ok());
        words.filter_map(move |name| Some((name, address?)))
    })
}

fn parse(text: &str) -> BTreeMap<String, IpAddr> {
    let blocks = blocks(text);
    let own = blocks.iter().filter_map(|(line, own)| own.then_some(*line));
    entries(own)
        .map(|(name, address)| (name.to_owned(), address))
        .collect()
}

/// All lines, and whether each belongs to the block, including its first and last line. If someone has removed the last line of a block, its end is
/// unknown: then only the next line belongs to it, and only if it has the format in which Quorate writes a name.
fn blocks(text: &str) -> Vec<(&str, bool)> {
    let lines: Vec<&str> = text.lines().collect();
    let is = |line: &str, end: &str| line.trim() == end;
    let mut out = Vec::with_capacity(lines.len());
    while let Some(line) = lines.get(out.len()) {
        if !is(line, BEGIN) {
            out.push((*line, false));
            continue;
        }
        let rest = &lines[out.len()..];
        let next = rest.iter().skip(1).position(|line| is(line, BEGIN));
        let block = &rest[..next.map_or(rest.len(), |next| next + 1)];
        let length = match block.iter().position(|line| is(line, END)) {
            Some(end) => end + 1,
            None => 1 + usize::from(block.get(1).is_some_and(|line| is_written(line))),
        };
        out.extend(rest[..length].iter().map(|line| (*line, true)));
    }
    out
}

/// Whether a line has the format of the block: an address, one space, one name.
fn is_written(line: &str) -> bool {
    let parts = line.split_once(' ');
    parts.is_some_and(|(address, name)| {
        address.parse::<IpAddr>().is_ok() && !name.is_empty() && !name.contains(char::is_whitespace)
    })
}

/// Writes exactly these names into the block. Returns whether it changed the file.
pub(crate) fn ensure(paths: &Paths, names: &BTreeMap<String, IpAddr>) -> Result<bool, FileError> {
    let path = paths.at(FILE);
    let text = durable::read_text(&path)?.unwrap_or_default();
    if parse(&text) == *names {
        return Ok(false);
    }
    // Resolvers run as any user, so everyone may read the file.
    durable::write(&path, edited(&text, names).as_bytes(), 0o644)?;
    Ok(true)
}

/// Whether cloud-init would remove the block at the next boot. Its templates name the setting in a comment.
pub(crate) fn is_rewritten(paths: &Paths) -> Result<bool, FileError> {
    let text = durable::read_text(&paths.at(FILE))?.unwrap_or_default();
    Ok(has_cloud_init(paths) && text.contains("manage_etc_hosts") && !parse(&text).is_empty())
}

fn has_cloud_init(paths: &Paths) -> bool {
    paths.at("/etc/cloud/cloud.cfg").exists()
}

/// The unit that adds the block again, if this host needs one. With `manage_etc_hosts`, cloud-init replaces the file at every boot. The hypervisor may
/// turn that on at any time.
pub(crate) fn boot_unit(paths: &Paths, names: &BTreeMap<String, IpAddr>) -> Option<String> {
    if names.is_empty() || !has_cloud_init(paths) {
        return None;
    }
    // In base64, no name can be read as a part of the unit or of its command.
    let block = BASE64_STANDARD.encode(edited("\n", names));
    Some(format!(
        "[Unit]\n\
         Description=Restores the name of the cluster's endpoint in {FILE} after cloud-init\n\
         After=cloud-init.service cloud-init-network.service\n\
         Before=kubelet.service\n\n\
         [Service]\n\
         Type=oneshot\n\
         StandardInputData={block}\n\
         ExecStart=/bin/sh -c 'grep -qxF \"{BEGIN}\" {FILE} || cat >>{FILE}'\n\n\
         [Install]\n\
         WantedBy=multi-user.target\n"
    ))
}

fn edited(text: &str, names: &BTreeMap<String, IpAddr>) -> String {
    let mut out = String::new();
    for (line, own) in blocks(text) {
        if !own {
            out.push_str(line);
            out.push('\n');
        }
    }
    if !names.is_empty() {
        writeln!(out, "{BEGIN}").expect("a String takes everything");
        for (name, address) in names {
            writeln!(out, "{address} {name}").expect("a String takes everything");
        }
        writeln!(out, "{END}").expect("a String takes everything");
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    fn names(pairs: &[(&str, &str)]) -> BTreeMap<String, IpAddr> {
        pairs
            .iter()
            .map(|(name, address)| ((*name).to_owned(), address.parse().unwrap()))
            .collect()
    }

    #[test]
    fn only_the_block_is_touched() {
        let machine = testing::machine();
        let theirs = "127.0.0.1 localhost\n10.0.0.9 api.demo.internal # mine\n";
        machine.write(FILE, theirs);
        let wanted = names(&[("api.demo.internal", "10.0.0.1"), ("b", "10.0.0.2")]);
        assert!(ensure(&machine.paths, &wanted).unwrap());
        assert_eq!(look(&machine.paths).unwrap(), wanted);
        assert!(machine.read(FILE).starts_with(theirs));
        assert!(!ensure(&machine.paths, &wanted).unwrap(), "twice is once");

        let fewer = names(&[("b", "10.0.0.3")]);
        assert!(ensure(&machine.paths, &fewer).unwrap());
        assert_eq!(look(&machine.paths).unwrap(), fewer);
        assert_eq!(machine.read(FILE).matches(BEGIN).count(), 1);

        assert!(ensure(&machine.paths, &names(&[])).unwrap());
        assert_eq!(machine.read(FILE), theirs, "as it was before");
    }

    #[test]
    fn a_file_without_a_block_or_without_an_end() {
        assert!(parse("10.0.0.1 a\n").is_empty());
        let theirs = "10.0.0.9 registry\n\n10.0.0.8\tdb db.internal # mine\n";
        let open = format!("x\n{BEGIN}\n10.0.0.1 api\n{theirs}");
        assert_eq!(parse(&open), names(&[("api", "10.0.0.1")]));
        assert_eq!(edited(&open, &names(&[])), format!("x\n{theirs}"));
        let api = names(&[("api", "10.0.0.2")]);
        let closed = edited(&open, &api);
        assert!(closed.starts_with(&format!("x\n{theirs}{BEGIN}\n")));
        assert_eq!(parse(&closed), api);
        // Only the first line of the first block is left, and another block follows.
        let twice = format!("{BEGIN}\n{theirs}{BEGIN}\n10.0.0.1 api\n{END}\ny\n");
        let rest = theirs.trim_start_matches("10.0.0.9 registry\n");
        assert_eq!(edited(&twice, &names(&[])), format!("{rest}y\n"));
        let machine = testing::machine();
        assert!(!ensure(&machine.paths, &names(&[])).unwrap());
        assert!(!machine.paths.at(FILE).exists());
    }

    #[test]
    fn names_of_the_whole_file_where_it_comes_first() {
        let machine = testing::machine();
        assert!(resolve(&machine.paths, "api").is_empty());
        machine.write(
            FILE,
            "# 10.0.0.9 api\n10.0.0.1 API api.demo # api2\n::1 api\n10.0.0.2 api\n",
        );
        let both = ["10.0.0.1", "10.0.0.2"].map(|a| a.parse().unwrap()).into();
        assert_eq!(resolve(&machine.paths, "api"), both);
        assert!(resolve(&machine.paths, "api2").is_empty());
        machine.write("/etc/nsswitch.conf", "passwd: files\nhosts:\tfiles dns\n");
        assert_eq!(resolve(&machine.paths, "api"), both);
        machine.write("/etc/nsswitch.conf", "hosts: resolve files\n");
        assert!(resolve(&machine.paths, "api").is_empty());
    }

    #[test]
    fn lines_of_others_by_number() {
        let machine = testing::machine();
        let of = |name: &str| {
            let found = others(&machine.paths, name).unwrap();
            let texts = found
                .iter()
                .map(|line| format!("{} {}", line.number, line.address));
            texts.collect::<Vec<_>>().join(", ")
        };
        assert_eq!(of("api"), "");
        let text = format!(
            "127.0.0.1 localhost\r\n10.0.0.11\tcp-1 API # api\r\n::1 api\r\n{BEGIN}\n10.0.0.201 api\n{END}\n10.0.0.12 api api\n"
        );
        machine.write(FILE, text);
        assert_eq!(of("api"), "2 10.0.0.11, 7 10.0.0.12");
    }

    #[test]
    fn an_end_without_a_beginning_is_somebody_elses_line() {
        let text = format!("a\n{END}\nb\n");
        assert_eq!(edited(&text, &names(&[])), text);
    }
}
