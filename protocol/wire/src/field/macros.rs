//! Macros that implement [`Field`](super::Field).

/// Defines structs and enums that implement [`Field`](crate::field::Field).
///
/// A struct is encoded as its fields in order, and a variant as its number in one byte, then its fields.
/// `(version N)` adds a first byte, and rejects all others. A lifetime must be named `'a`.
///
/// `impl struct` and `impl enum` describe a type that is defined elsewhere. If it belongs to another crate, they need a
/// format of this one. The compiler rejects a missing field or variant, and a number that is used twice.
///
/// ```text
/// layout! {
///     struct Request<'a> (version 1) {
///         action: Action<'a>,
///         slots: Vec<Slot> as Counted<u16>,
///         id: RequestId as Foreign,
///     }
///
///     enum Action<'a> {
///         Flush = 0,
///         Delete { key: &'a [u8] } = 1,
///     }
///
///     impl struct RequestId as Foreign { time: u64, nonce: u64 }
/// }
/// ```
#[macro_export]
macro_rules! layout {
    () => {};
    (
        impl struct $name:ty $(as $own_format:ty)? {
            $($field:ident: $type:ty $(as $format:ty)?),* $(,)?
        }
        $($rest:tt)*
    ) => {
        $crate::layout!(@struct $name, [$($own_format)?], [], $($field: $type [$($format)?])*);
        $crate::layout!($($rest)*);
    };
    (
        impl enum $name:ty $(as $own_format:ty)? {$(
            $variant:ident $({ $($field:ident: $type:ty $(as $format:ty)?),* $(,)? })? = $number:literal
        ),* $(,)?}
        $($rest:tt)*
    ) => {
        const _: () = {
            #[allow(dead_code, reason = "only rejects a number that is used twice")]
            enum Numbers { $($variant = $number,)* }
        };
        $crate::layout!(
            @enum $name, [$($own_format)?], [], $($variant = $number { $($($field: $type [$($format)?])*)? })*
        );
        $crate::layout!($($rest)*);
    };
    (@struct $name:ty, [$($own_format:ty)?], [$($version:expr)?], $($field:ident: $type:ty [$($format:ty)?])*) => {
        impl<'a> $crate::field::Field<'a, $($own_format)?> for $name {
            fn write_to(&self, out: &mut impl $crate::field::Writer) {
                $(out.write(&[$version]);)?
                $(<$type as $crate::field::Field<'a, $($format)?>>::write_to(&self.$field, out);)*
            }

            fn read_from(input: &mut $crate::field::Reader<'a>) -> Option<Self> {
                $(input.read(1).filter(|version| version[0] == $version)?;)?
                Some(Self { $($field: <$type as $crate::field::Field<'a, $($format)?>>::read_from(input)?,)* })
            }
        }
    };
    (
        @enum $name:ty, [$($own_format:ty)?], [$($version:expr)?],
        $($variant:ident = $number:literal { $($field:ident: $type:ty [$($format:ty)?])* })*
    ) => {
        impl<'a> $crate::field::Field<'a, $($own_format)?> for $name {
            fn write_to(&self, out: &mut impl $crate::field::Writer) {
                $(out.write(&[$version]);)?
                match self {$(
                    Self::$variant { $($field,)* } => {
                        out.write(&[$number]);
                        $(<$type as $crate::field::Field<'a, $($format)?>>::write_to($field, out);)*
                    }
                )*}
            }

            fn read_from(input: &mut $crate::field::Reader<'a>) -> Option<Self> {
                $(input.read(1).filter(|version| version[0] == $version)?;)?
                match input.read(1)?[0] {
                    $($number => Some(Self::$variant {
                        $($field: <$type as $crate::field::Field<'a, $($format)?>>::read_from(input)?,)*
                    }),)*
                    _ => None,
                }
            }
        }
    };
    (
        $(#[$meta:meta])*
        $visibility:vis struct $name:ident $(<$life:lifetime>)? $((version $version:expr))? {$(
            $(#[$field_meta:meta])* $field_visibility:vis $field:ident: $type:ty $(as $format:ty)?
        ),* $(,)?}
        $($rest:tt)*
    ) => {
        $(#[$meta])*
        $visibility struct $name $(<$life>)? {
            $($(#[$field_meta])* $field_visibility $field: $type,)*
        }

        $crate::layout!(@struct $name $(<$life>)?, [], [$($version)?], $($field: $type [$($format)?])*);
        $crate::layout!($($rest)*);
    };
    (
        $(#[$meta:meta])*
        $visibility:vis enum $name:ident $(<$life:lifetime>)? $((version $version:expr))? {$(
            $(#[$variant_meta:meta])*
            $variant:ident $({
                $($(#[$field_meta:meta])* $field:ident: $type:ty $(as $format:ty)?),* $(,)?
            })? = $number:literal
        ),* $(,)?}
        $($rest:tt)*
    ) => {
        $(#[$meta])*
        #[repr(u8)]
        $visibility enum $name $(<$life>)? {
            $($(#[$variant_meta])* $variant $({ $($(#[$field_meta])* $field: $type,)* })? = $number,)*
        }

        $crate::layout!(
            @enum $name $(<$life>)?, [], [$($version)?],
            $($variant = $number { $($($field: $type [$($format)?])*)? })*
        );
        $crate::layout!($($rest)*);
    };
}

/// Implements [`Field`](crate::field::Field) for `Copy` types by conversion: `Type as Format => Encoded, to, from;`.
/// The format is optional. `from` returns the value, or an option if it rejects some input.
#[macro_export]
macro_rules! encode_as {
    ($($name:ty $(as $format:ty)? => $encoded:ty, $to:expr, $from:expr;)*) => {$(
        impl<'a> $crate::field::Field<'a, $($format)?> for $name {
            #[inline]
            fn write_to(&self, out: &mut impl $crate::field::Writer) {
                let to: fn(Self) -> $encoded = $to;
                <$encoded as $crate::field::Field<'a>>::write_to(&to(*self), out);
            }

            #[inline]
            fn read_from(input: &mut $crate::field::Reader<'a>) -> Option<Self> {
                <$encoded as $crate::field::Field<'a>>::read_from(input).map($from).and_then(Option::from)
            }
        }
    )*};
}
