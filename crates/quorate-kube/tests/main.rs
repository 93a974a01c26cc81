//! The tests of kubeconfigs and of the client. They are one program, because linking takes longer than they do.

mod kubeconfig;
mod server;
mod servers;
