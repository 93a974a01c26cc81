//! Both sides of the properties in which operating systems differ. Their files are written into a temporary folder.

use std::{collections::BTreeMap, fs};

use quorate_base::sha256::Sha256;
use quorate_plan::observation::Firewall;

use super::{packages::Format, prepared::set_names};
use crate::{
    facts, network::old_address, network::packets, programs::binary, runtime::own_files,
    system::hosts_file, testing,
};

#[test]
fn units_use_nothing_below_var_lib_directly_with_selinux() {
    let machine = testing::machine();
    let hash = format!("{:x}", Sha256::digest("program"));
    let stored = format!("/var/lib/quorate/bin/quorate-{hash}");
    machine.write(&stored, "program");
    let rules = || packets::unit(&machine.paths, "Rules", "rules.nft", "ip table");
    assert_eq!(binary::install(&machine.paths, &hash).unwrap(), stored);
    assert!(rules().contains("ExecStart=/usr/bin/env nft -f /var/lib/quorate/rules.nft\n"));

    // A permissive host may be enforcing after its next boot.
    machine.write("/sys/fs/selinux/enforce", "0");
    let copy = binary::install(&machine.paths, &hash).unwrap();
    assert_eq!(copy, format!("/usr/local/sbin/quorate-{hash}"));
    assert_eq!(machine.read(&copy), "program");
    let start = "ExecStart=/bin/sh -c 'nft \"$$(cat /var/lib/quorate/rules.nft)\"'\n";
    assert!(rules().contains(start));
}

#[test]
fn the_package_format_is_that_of_the_distribution() {
    const APT: &str = "/usr/bin/apt-get";
    const DNF: &str = "/usr/bin/dnf";
    for (files, format) in [
        (&[][..], None),
        (&[APT], Some(Format::Deb)),
        (&[DNF], Some(Format::Rpm)),
        (&[APT, DNF], Some(Format::Deb)),
        (&[APT, DNF, "/etc/redhat-release"], Some(Format::Rpm)),
    ] {
        let machine = testing::machine();
        for file in files {
            machine.write(file, "");
        }
        assert_eq!(Format::of(&machine.paths), format, "{files:?}");
    }
}

#[test]
fn only_an_active_firewall_counts() {
    let machine = testing::machine();
    let firewall = || facts::system::firewall(&machine.paths).unwrap();
    machine.write("/usr/sbin/ufw", "");
    machine.write("/usr/bin/firewall-cmd", "");
    machine.write("/etc/ufw/ufw.conf", "ENABLED=no\n");
    assert_eq!(firewall(), None);
    machine.write("/etc/ufw/ufw.conf", "ENABLED=yes\n");
    assert_eq!(firewall(), Some(Firewall::Ufw));
    machine.write("/proc/700/comm", "firewalld\n");
    assert_eq!(firewall(), Some(Firewall::Firewalld));
}

#[test]
fn only_a_host_with_cloud_init_gets_a_unit_for_its_names() {
    let machine = testing::machine();
    let names = BTreeMap::from([("api.demo".to_owned(), [10, 0, 0, 9].into())]);
    let has_unit = || {
        set_names(&machine.paths, &"w-1".parse().unwrap(), &names).unwrap();
        machine.paths.unit("quorate-hosts.service").exists()
    };
    assert!(!has_unit());
    machine.write("/etc/cloud/cloud.cfg", "");
    assert!(has_unit());
    fs::remove_file(machine.paths.at("/etc/cloud/cloud.cfg")).unwrap();
    assert!(!has_unit());
}

#[test]
fn an_edited_unit_stays_but_does_not_restore_outdated_names() {
    let (machine, node) = (testing::machine(), "w-1".parse().unwrap());
    let set = |last| {
        set_names(
            &machine.paths,
            &node,
            &[("api.demo".to_owned(), [10, 0, 0, last].into())].into(),
        )
    };
    let unit = "/etc/systemd/system/quorate-hosts.service";
    machine.write("/etc/cloud/cloud.cfg", "");
    set(9).unwrap();
    let edited = machine.read(unit).replace("[Service]", "[Service]\nNice=1");
    machine.write(unit, &edited);
    set(9).unwrap();
    let refusal = set(8).unwrap_err().to_string();
    assert!(refusal.contains(unit), "{refusal}");
    assert_eq!(machine.read(unit), edited);
}

#[test]
fn units_without_a_record_are_told_from_edited_ones_and_from_those_of_others() {
    let machine = testing::machine();
    let paths = &machine.paths;
    machine.write("/etc/cloud/cloud.cfg", "");
    let names = [("api.demo".to_owned(), [10, 0, 0, 9].into())].into();
    set_names(paths, &"w-1".parse().unwrap(), &names).unwrap();
    old_address::write_unit(paths).unwrap();
    let mut units = vec![hosts_file::UNIT, old_address::UNIT];
    for (name, text) in facts::etcd_volume::lasting("12-34") {
        machine.write(&format!("/etc/systemd/system/{name}"), text);
        units.push(name);
    }
    fs::remove_file(paths.state("written.json")).unwrap();
    for (count, name) in units.iter().enumerate() {
        assert_eq!(own_files::all_edited(paths).unwrap().len(), count, "{name}");
        let file = format!("/etc/systemd/system/{name}");
        machine.write(&file, machine.read(&file) + "X-Owner=1\n");
    }
    machine.write(
        "/etc/systemd/system/var-lib-etcd.mount",
        "[Mount]\nWhat=/dev/sdb\n",
    );
    assert_eq!(own_files::all_edited(paths).unwrap().len(), units.len() - 1);
}

#[test]
fn edited_boot_units_are_archived_and_replaced_also_without_a_record() {
    for is_recorded in [true, false] {
        let (machine, node) = (testing::machine(), "w-1".parse().unwrap());
        let paths = &machine.paths;
        machine.write("/etc/cloud/cloud.cfg", "");
        set_names(
            paths,
            &node,
            &[("api.demo".to_owned(), [10, 0, 0, 9].into())].into(),
        )
        .unwrap();
        machine.write("/var/lib/quorate/etcd-volume.json", r#"{"uuid":"12-34"}"#);
        super::files_replaced::write_boot_units(paths, &node, &|_| true).unwrap();
        if !is_recorded {
            fs::remove_file(paths.state("written.json")).unwrap();
        }
        let of_disk = facts::etcd_volume::lasting("12-34").map(|(name, _)| name);
        for name in of_disk
            .into_iter()
            .chain([hosts_file::UNIT, old_address::UNIT])
        {
            let file = format!("/etc/systemd/system/{name}");
            let own = machine.read(&file);
            let edited = format!("{own}X-Owner=1\n");
            machine.write(&file, &edited);
            let place = own_files::replace(paths, &file).unwrap().unwrap();
            super::files_replaced::write_boot_units(paths, &node, &|word| file.contains(word))
                .unwrap();
            assert_eq!(fs::read_to_string(place).unwrap(), edited);
            assert_eq!(machine.read(&file), own);
        }
        assert!(own_files::all_edited(paths).unwrap().is_empty());
    }
}
