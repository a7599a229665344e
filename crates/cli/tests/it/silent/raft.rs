//! A node that cannot serve lets its clients go.
