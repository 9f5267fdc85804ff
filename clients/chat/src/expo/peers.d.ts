// The optional peers are not installed here. test/expo checks the entry point against their real types.
declare module "expo-file-system";
declare module "expo-network";
declare module "expo-sqlite";
declare module "react-native";
