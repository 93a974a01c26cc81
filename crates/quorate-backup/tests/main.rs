//! The tests of archives in folders and buckets. They are one program, because linking takes longer than they do.

mod bucket;
mod files;
mod keys;
