//! Model-based tests of the map and the tree.
