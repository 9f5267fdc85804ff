// The login that the manual leaves to the app. It also lets the tests call the SDK inside the bundle.
import { File } from "expo-file-system";
import { endToEnd } from "kvraft-chat/encryption";
import * as sdk from "kvraft-chat/expo";

interface User {
  id: string;
  getIdToken(forceRefresh?: boolean): Promise<string>;
}

const host = globalThis as { user?: User; sdk?: object };
host.sdk = { ...sdk, endToEnd, File };

export const currentUser = async () => host.user;
