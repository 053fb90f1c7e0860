// A module that greeter.ts imports.

export const GREETING = "Hello";
