//! The global allocator. Every allocation passes through functions that are compiled with the crate that
//! declares it, and the binary's own crate is not optimised.

/// Many small allocations from several threads are what a node's memory is made of.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
