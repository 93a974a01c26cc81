//! Clusters that kubeadm created are converted or taken over.

mod cloud;
pub mod conversion;
mod dual_stack;
mod endpoints;
pub mod existing;
mod full_names;
mod odd;
pub mod ordinary;
mod plain;
mod rollback;
mod settings;
mod shared_address;
mod terraform;
mod terraform_internal;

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
    rollback::CHAIN,
    endpoints::CHAIN,
    full_names::CHAIN,
    plain::CHAIN,
    Chain {
        name: "convert-dual-stack",
        tier: Tier::Full,
        kubernetes: OLDEST,
        needs: &[],
        scenarios: &[Scenario {
            name: "convert-dual-stack",
            about: "a dual-stack cluster is converted, with clients of its IPv6 address, and then gets settings for kubelets, Nodes and kube-proxy",
            run: dual_stack::run,
        }],
    },
    Chain {
        name: "existing",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "existing",
            about: "a cluster with three control-plane nodes of kubeadm is taken over and gets settings, a new host replaces its dead first node, and it is restored",
            run: existing::run,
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
        name: "convert-terraform",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[Need::Terraform, Need::Packaging],
        scenarios: &[Scenario {
            name: "convert-terraform",
            about: "under load, from a laptop: one EC2 machine becomes three as in the guide, then it is lost; AWS is a stand-in that enforces groups and routes",
            run: terraform::run,
        }],
    },
    Chain {
        name: "convert-internal",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[Need::Terraform, Need::Packaging],
        scenarios: &[Scenario {
            name: "convert-internal",
            about: "the same machine becomes three behind an internal load balancer, with two SSH users; the laptop uses a tunnel, whose node is lost",
            run: terraform_internal::run,
        }],
    },
];
