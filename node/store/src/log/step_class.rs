//! Classes of the kinds of writes. A replica looks at the class of each step before it applies an entry, and decodes
//! only the steps that may need slices, a rehearsal or a check.

/// Upper bound of the work of all writes of one kind.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum StepClass {
    /// It is always applied at once.
    Short,
    /// It has a list of keys, which may need [slices](crate::offload::slices).
    ManyKeys,
    /// It may need a [rehearsal](crate::offload::rehearsal), if the step or its slot is large.
    Long,
    /// As `Long`, and even a short step may put a large collection under a key.
    Moving,
    /// As `Moving`, and it may be [derived](crate::offload::derived) from other slots.
    Image,
}

impl StepClass {
    /// Returns false if such a step is never rehearsed, and moves no collection.
    pub(crate) const fn may_take_long(self) -> bool {
        match self {
            Self::Short | Self::ManyKeys => false,
            Self::Long | Self::Moving | Self::Image => true,
        }
    }
}

/// As [`logged`](crate::log::write_codec::logged), with a [`StepClass`] after the code of each variant.
macro_rules! logged_steps {
    ($(#[$meta:meta])* pub enum $name:ident<$life:lifetime> {$(
        $(#[$variant_meta:meta])* $variant:ident $fields:tt = $code:literal in $class:ident,
    )*}) => {
        crate::log::write_codec::logged! {
            $(#[$meta])*
            pub enum $name<$life> {$($(#[$variant_meta])* $variant $fields = $code,)*}
        }

        impl $name<'_> {
            /// The class of the write with this code, if there is one.
            #[inline]
            pub(crate) const fn class_of(code: u8) -> Option<crate::log::step_class::StepClass> {
                match code {
                    $($code => Some(crate::log::step_class::StepClass::$class),)*
                    _ => None,
                }
            }
        }
    };
}
pub(crate) use logged_steps;
