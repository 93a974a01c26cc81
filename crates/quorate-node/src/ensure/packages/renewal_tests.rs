//! Tests of expired keys. gpg has made those in `test_keys`: `first`, `expired` and `renewed` are one key, valid until 2024, 2025 and 2099.

use quorate_base::releases::KNOWN;

use super::{
    official_tests::{debian, official, rocky},
    openpgp::PublicKey,
    tests::{installed_on, on, program},
    *,
};
use crate::testing::Machine;

const FIRST: &str = include_str!("test_keys/first.asc");
const EXPIRED: &str = include_str!("test_keys/expired.asc");
const RENEWED: &str = include_str!("test_keys/renewed.asc");
/// The self-signatures of `expired` and `renewed`. With this file gpgv, sqv and rpm accept a signature from before the renewal.
const MERGED: &str = include_str!("test_keys/merged.asc");
/// Another key, and `renewed` with another primary key and with a subkey.
const OTHER: &str = include_str!("test_keys/other.asc");
const WITH_OTHER: &str = include_str!("test_keys/with-other.asc");
const WITH_SUBKEY: &str = include_str!("test_keys/with-subkey.asc");

const APT_KEY: &str = "/etc/apt/keyrings/quorate-kubernetes.asc";
const RPM_KEY: &str = "/etc/pki/rpm-gpg/quorate-kubernetes.asc";

/// Lets apt and curl find these keys in the repositories of these minor versions, and no others.
fn serve(machine: &Machine, keys: &[(u32, &str)]) {
    for (minor, key) in keys {
        machine.write(&format!("/served/v1.{minor}"), key);
    }
    let served = machine.paths.at("/served");
    let file = format!(
        "{}/$(echo \"$*\" | grep -o 'v1[.][0-9]*')",
        served.display()
    );
    program(machine, apt::HELPER, &format!("cp {file} \"$5\"\n"));
    program(machine, "/bin/curl", &format!("cat {file}\n"));
}

fn apt_host(keys: &[(u32, &str)]) -> Machine {
    let machine = debian("2.1.4-1");
    serve(&machine, keys);
    machine
}

/// A host whose rpm has imported these keys. It lists them as version 0, 1 and so on.
fn dnf_host(keys: &[(u32, &str)], imported: &[&str]) -> Machine {
    let machine = rocky("three");
    serve(&machine, keys);
    let entry = |(number, key)| format!("gpg-pubkey-{number}-6306bb80\n{key}\n");
    let entries: String = imported.iter().enumerate().map(entry).collect();
    machine.write("/imported", entries);
    let (list, rest) = (machine.paths.at("/imported"), machine.read("/script/rpm"));
    let list = list.display();
    let script = format!("case \"$*\" in *' gpg-pubkey') cat {list}; exit;; esac\n{rest}");
    machine.write("/script/rpm", script);
    machine
}

/// The commands that contain this text.
fn commands(machine: &Machine, text: &str) -> Vec<String> {
    let asked = machine.read("/asked");
    let lines = asked.lines().filter(|line| line.contains(text));
    lines.map(str::to_owned).collect()
}

#[test]
fn the_newest_self_signature_decides_the_expiry() {
    let has_expired = |text| PublicKey::parse(text).unwrap().has_expired();
    assert_eq!([FIRST, EXPIRED].map(has_expired), [true; 2]);
    assert_eq!([RENEWED, MERGED, OTHER].map(has_expired), [false; 3]);
    let windows = EXPIRED.replace("-\n\n", "-\nVersion: GnuPG v1.4.5\n\n");
    let windows = windows.replace('\n', "\r\n");
    assert!(PublicKey::parse(&windows).unwrap().has_expired());
}

#[test]
fn a_truncated_key_is_not_read() {
    let (head, data) = RENEWED.split_once("\n\n").unwrap();
    let lines: Vec<&str> = data.lines().collect();
    let end = lines[lines.len() - 1];
    for kept in 0..lines.len() - 2 {
        let text = format!("{head}\n\n{}\n{end}\n", lines[..kept].join("\n"));
        assert!(PublicKey::parse(&text).is_none(), "{text}");
    }
}

#[tokio::test]
async fn a_new_host_gets_the_renewed_key_also_from_an_unknown_version() {
    let last = *KNOWN.end();
    for newer in [
        vec![(36, RENEWED)],
        vec![(36, EXPIRED), (last, RENEWED)],
        vec![(last + 2, EXPIRED), (last + 5, RENEWED), (last + 6, OTHER)],
    ] {
        let machine = apt_host(&[&[(35, EXPIRED)][..], &newer].concat());
        installed_on(&machine, &official()).await.unwrap();
        assert_eq!(machine.read(APT_KEY), MERGED);
    }
}

#[tokio::test]
async fn a_mirror_is_asked_instead_of_the_vendor() {
    let machine = apt_host(&[(35, EXPIRED), (36, RENEWED)]);
    let mut settings = official().official.unwrap();
    settings.repositories = "https://mirror.example.org/k8s".into();
    let packages = Packages::official(settings, "1.35.4");
    installed_on(&machine, &packages).await.unwrap();
    assert_eq!(machine.read(APT_KEY), MERGED);
    let mirror = " https://mirror.example.org/k8s/core:/stable:/v1.";
    assert_eq!(
        commands(&machine, "Release.key"),
        commands(&machine, mirror)
    );
}

#[tokio::test]
async fn other_and_additional_keys_are_never_trusted() {
    let two_blocks = format!("{RENEWED}{OTHER}");
    for newer in [OTHER, WITH_OTHER, WITH_SUBKEY, &two_blocks, "<html>"] {
        let keys = [(35, EXPIRED), (36, newer)];
        let machine = apt_host(&keys);
        installed_on(&machine, &official()).await.unwrap();
        assert_eq!(machine.read(APT_KEY), EXPIRED);
        let machine = dnf_host(&keys, &[EXPIRED]);
        installed_on(&machine, &official()).await.unwrap();
        assert_eq!(commands(&machine, "rpm --erase"), [""; 0]);
        assert_eq!(commands(&machine, "rpm --import"), [""; 0]);
    }
}

#[tokio::test]
async fn a_valid_key_and_a_given_one_stay() {
    let machine = apt_host(&[(35, RENEWED), (36, RENEWED)]);
    installed_on(&machine, &official()).await.unwrap();
    assert_eq!(machine.read(APT_KEY), RENEWED);
    assert_eq!(commands(&machine, "Release.key").len(), 1);

    let given = Packages {
        key_file: "kubernetes.asc".into(),
        key: EXPIRED.into(),
        ..official()
    };
    let keys = [(35, EXPIRED), (36, RENEWED)];
    for (machine, file) in [
        (apt_host(&keys), APT_KEY),
        (dnf_host(&keys, &[EXPIRED]), RPM_KEY),
    ] {
        // The second time, the packages are installed.
        for _ in 0..2 {
            installed_on(&machine, &given).await.unwrap();
            assert_eq!(machine.read(file), EXPIRED);
        }
        assert_eq!(commands(&machine, "https://"), [""; 0]);
    }
}

#[tokio::test]
async fn an_installed_key_is_renewed_when_nothing_is_missing() {
    let machine = apt_host(&[(35, EXPIRED)]);
    installed_on(&machine, &official()).await.unwrap();
    assert_eq!(machine.read(APT_KEY), EXPIRED);
    serve(&machine, &[(36, RENEWED)]);
    installed_on(&machine, &official()).await.unwrap();
    assert_eq!(machine.read(APT_KEY), MERGED);
    machine.write("/asked", "");
    installed_on(&machine, &official()).await.unwrap();
    assert_eq!(commands(&machine, "Release.key"), [""; 0]);
}

#[tokio::test]
async fn an_upgrade_renews_the_installed_key_and_keeps_an_earlier_renewal() {
    let packages = official();
    for (own, installed, newer) in [
        (Some(&packages), EXPIRED, RENEWED),
        (None, EXPIRED, RENEWED),
        (Some(&packages), MERGED, "<html>"),
    ] {
        let machine = apt_host(&[(35, EXPIRED), (36, newer)]);
        machine.write("/var/lib/dpkg/status", machine.read("/installed"));
        machine.write(APT_KEY, installed);
        let step = async |work: &Work<'_>| download(work, own, "1.35.4").await;
        on(&machine, Some(official()), step).await.unwrap();
        assert_eq!(machine.read(APT_KEY), MERGED);
    }
}

#[tokio::test]
async fn an_expired_key_of_the_owner_is_reported() {
    let machine = apt_host(&[]);
    let fails = "echo 'The following signatures were invalid: EXPKEYSIG 2346' >&2; exit 100\n";
    machine.write("/script/apt-get", fails);
    let step = async |work: &Work<'_>| download(work, None, "1.35.4").await;
    let error = on(&machine, None, step).await.unwrap_err().to_string();
    assert!(error.contains("repositories has expired"), "{error}");
}

#[tokio::test]
async fn rpm_gets_the_renewed_key_in_place_of_its_expired_copy() {
    let erase = ["rpm --erase --allmatches gpg-pubkey-1-6306bb80"];
    for (published, imported, erased, imports) in [
        (EXPIRED, &[OTHER][..], &[][..], 1),
        (EXPIRED, &[OTHER, EXPIRED][..], &erase[..], 1),
        (RENEWED, &[OTHER, FIRST][..], &erase[..], 1),
        (EXPIRED, &[OTHER, MERGED][..], &[][..], 0),
        (RENEWED, &[OTHER][..], &[][..], 0),
    ] {
        let machine = dnf_host(&[(35, published), (37, RENEWED)], imported);
        installed_on(&machine, &official()).await.unwrap();
        assert_eq!(commands(&machine, "rpm --erase"), erased);
        assert_eq!(commands(&machine, "rpm --import").len(), imports);
        if imports > 0 {
            let key = PublicKey::parse(&machine.read(RPM_KEY)).unwrap();
            assert!(!key.has_expired() && key.is_copy_of(&PublicKey::parse(FIRST).unwrap()));
        }
    }
}

#[tokio::test]
async fn rpm_gets_it_before_an_upgrade_from_the_owners_repository() {
    let machine = dnf_host(&[(35, EXPIRED), (36, RENEWED)], &[EXPIRED]);
    machine.write("/rpms", "kubelet|1.35.3-150500.1.1\n");
    let dnf = "case \"$*\" in *repoquery*) echo 'kubelet|1.35.4-150500.1.1';; esac\n";
    machine.write("/script/dnf", dnf);
    let step = async |work: &Work<'_>| download(work, None, "1.35.4").await;
    on(&machine, Some(official()), step).await.unwrap();
    assert_eq!(machine.read(RPM_KEY), MERGED);
    assert_eq!(commands(&machine, "rpm --import").len(), 1);
}

#[tokio::test]
async fn a_key_that_the_owner_has_put_there_is_merged_or_stays() {
    let machine = apt_host(&[(35, EXPIRED)]);
    installed_on(&machine, &official()).await.unwrap();
    let packages = official();
    let step = async |work: &Work<'_>| download(work, Some(&packages), "1.35.4").await;
    for (theirs, afterwards) in [
        (OTHER, OTHER),
        (WITH_SUBKEY, WITH_SUBKEY),
        (RENEWED, MERGED),
    ] {
        machine.write(APT_KEY, theirs);
        on(&machine, Some(official()), step).await.unwrap();
        assert_eq!(machine.read(APT_KEY), afterwards);
        let edited = crate::runtime::own_files::all_edited(&machine.paths).unwrap();
        assert_eq!(edited.contains_key(APT_KEY), theirs == afterwards);
    }
}

#[tokio::test]
async fn an_edited_key_is_archived_and_replaced_also_without_a_record() {
    use crate::runtime::own_files;
    for is_recorded in [true, false] {
        let machine = apt_host(&[(35, RENEWED)]);
        installed_on(&machine, &official()).await.unwrap();
        if !is_recorded {
            std::fs::remove_file(machine.paths.state("written.json")).unwrap();
        }
        machine.write(APT_KEY, OTHER);
        let place = own_files::replace(&machine.paths, APT_KEY)
            .unwrap()
            .unwrap();
        let step =
            async |work: &Work<'_>| configure_again(work, &|word| APT_KEY.contains(word)).await;
        on(&machine, Some(official()), step).await.unwrap();
        assert_eq!(std::fs::read_to_string(place).unwrap(), OTHER);
        assert_eq!(machine.read(APT_KEY), RENEWED);
    }
}
