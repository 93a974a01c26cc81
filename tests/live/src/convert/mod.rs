//! Clusters that kubeadm created are converted or taken over.

pub mod adopted;
pub mod advice;
pub mod alike;
pub mod away;
pub mod back;
pub mod client_check;
pub mod cloud;
pub mod conversion;
pub mod endpoints;
pub mod existing;
pub mod large;
pub mod names;
pub mod odd;
pub mod ordinary;
pub mod outside;
pub mod retire;
pub mod shared_address;
pub mod terraform;

use crate::catalogue::{Chain, DEFAULT, Need, OLDEST, Scenario, Tier};

pub const CHAINS: &[Chain] = &[
    Chain {
        name: "ordinary",
        tier: Tier::Main,
        kubernetes: OLDEST,
        needs: &[],
        scenarios: &[Scenario {
            name: "ordinary",
            about: "under load at both addresses: an ordinary single control-plane node becomes three, then the first one loses power",
            run: ordinary::run,
        }],
    },
    Chain {
        name: "existing",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "existing",
            about: "a cluster with three control-plane nodes of kubeadm is taken over, a new host replaces its dead first node, and it is restored",
            run: existing::run,
        }],
    },
    Chain {
        name: "convert-1.36",
        tier: Tier::Full,
        kubernetes: &["1.36.3"],
        needs: &[],
        scenarios: &[Scenario {
            name: "convert-1.36",
            about: "as `ordinary`, with Kubernetes 1.36",
            run: ordinary::run,
        }],
    },
    Chain {
        name: "convert-census",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "convert-census",
            about: "under load at both addresses: a conversion stops at a remaining client, names it, and is rolled back without a failed request",
            run: client_check::run,
        }],
    },
    Chain {
        name: "shared-address",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "shared-address",
            about: "under load: a single control-plane node becomes three that share an address; its holder loses power, then is replaced",
            run: shared_address::run,
        }],
    },
    Chain {
        name: "convert-back",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "convert-back",
            about: "under load: a conversion is rolled back from every checkpoint, then completed by runs that are each killed at the next step",
            run: back::run,
        }],
    },
    Chain {
        name: "convert-odd",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "convert-odd",
            about: "an old cluster with manual changes: fixed as adopt says, a remaining client, a failed join, then three control-plane nodes",
            run: odd::run,
        }],
    },
    Chain {
        name: "convert-names",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "convert-names",
            about: "nodes with fully qualified names: adopt names the one missing from the file, one control-plane node becomes three, and the conversion's backup is restored",
            run: names::run,
        }],
    },
    Chain {
        name: "convert-large",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[Need::Ansible],
        scenarios: &[Scenario {
            name: "convert-large",
            about: "10,000 Secrets and 1,500 large CRDs are searched, an image with a short name is copied from a worker, and the cluster is converted; then apply, a play and a replacement",
            run: large::run,
        }],
    },
    Chain {
        name: "convert-alike",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "convert-alike",
            about: "hosts of a converted cluster equal those that apply creates: files, flags, units, settings and images",
            run: alike::run,
        }],
    },
    Chain {
        name: "convert-cloud",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "convert-cloud",
            about: "cloud machines: everything that adopt names and its fix; a large etcd over a slow link; the run resumes the next day",
            run: cloud::run,
        }],
    },
    Chain {
        name: "advice",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "advice",
            about: "seven problems of an existing cluster, each fixed with the commands and values that adopt prints",
            run: advice::run,
        }],
    },
    Chain {
        name: "convert-away",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "convert-away",
            about: "a conversion with an unreachable worker; a second operator takes over while the first is suspended",
            run: away::run,
        }],
    },
    Chain {
        name: "convert-retire",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "convert-retire",
            about: "under load: the old address is blocked once no client used it for a while, stays so after a power loss, and is opened again",
            run: retire::run,
        }],
    },
    Chain {
        name: "convert-ways",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "convert-ways",
            about: "one control-plane node behind its owner's load balancer and behind DNS records, up to the client check and back; then three behind a stand-in for an NLB",
            run: endpoints::run,
        }],
    },
    Chain {
        name: "convert-outside",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "convert-outside",
            about: "full conversions behind the owner's load balancer and with DNS records alone; each time the first control-plane node loses power",
            run: outside::run,
        }],
    },
    Chain {
        name: "convert-terraform",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[Need::Terraform],
        scenarios: &[Scenario {
            name: "convert-terraform",
            about: "under load: a Terraform repository adopts the module and its cluster gets three control-plane nodes, as in the guide; Terraform is real, AWS a stand-in",
            run: terraform::run,
        }],
    },
];
