//! The load of this node, from which its score is computed: measured, or given by the user.

mod own_score;
mod source;

pub use own_score::OwnScore;
pub use source::LoadSource;
