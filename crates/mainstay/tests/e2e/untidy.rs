//! An untidy database goes every way that data can go, and stays the same.
