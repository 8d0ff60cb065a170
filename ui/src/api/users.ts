// Users, roles and tokens.

import { ofText } from "../bytes";
import { pathWith } from "./path";

export interface Users {
  node: number;
  file: string;
  digest: string;
  issues_tokens: boolean;
  users: User[];
  roles: Role[];
}

export interface User {
  name: string;
  roles: string[];
  disabled: boolean;
  logins: string[];
}

export interface Role {
  name: string;
  grants: { keyspaces: string; prefix: string; verbs: string[] }[];
}

export interface Token {
  token: string;
  id: string;
  until_s: number;
}

export function userPath(user: string, rest = ""): string {
  return pathWith(`/v1/users/{user}${rest}`, { user: ofText(user) });
}

export function userRolePath(user: string, role: string): string {
  return pathWith("/v1/users/{user}/roles/{role}", { user: ofText(user), role: ofText(role) });
}

export function rolePath(role: string, rest = "", query: Record<string, string> = {}): string {
  return pathWith(`/v1/roles/{role}${rest}`, { role: ofText(role) }, query);
}
