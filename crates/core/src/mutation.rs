//! The fault switch of mutation tests.

/// Whether a mutation test breaks this rule on purpose. Always false in the product, which lacks the
/// `mutations` feature of the calling crate.
///
/// `$options` has a field `mutation` that holds an optional value of that crate's `Mutation` enum.
#[macro_export]
macro_rules! mutated {
    ($options:expr, $mutation:path) => {
        cfg!(any(test, feature = "mutations")) && matches!($options.mutation, Some($mutation))
    };
}
