// Decoding of the objects that the Kubernetes API server stores in protobuf. The field numbers are
// those of `generated.proto` in k8s.io/api and k8s.io/apimachinery, which never change. Fields that
// are not listed here are shown by number.

import { toText } from "./format.js";

/**
 * A message's fields by number. A name that ends in `[]` is repeated, and one in `{}` is a map.
 * @typedef {{[number: number]: string | [string, Schema | Decoder]}} Schema
 * @typedef {(field: string | bigint) => unknown} Decoder
 */

const MAGIC = "k8s\0";
const MAX_DEPTH = 16;

/** @type {Decoder} */
const bool = (field) => field !== 0n;
/** @type {Decoder} */
const time = (field) => {
  const seconds = parse(`${field}`)?.find(([number]) => number === 1)?.[1];
  return seconds ? new Date(Number(seconds) * 1000).toJSON()?.replace(".000", "") : "";
};

/** @type {Schema} */
const METADATA = {
  ...fields("name generateName namespace selfLink uid resourceVersion generation"),
  8: ["creationTimestamp", time],
  9: ["deletionTimestamp", time],
  10: "deletionGracePeriodSeconds",
  11: "labels{}",
  12: "annotations{}",
  13: [
    "ownerReferences[]",
    {
      ...fields("kind - name uid apiVersion"),
      6: ["controller", bool],
      7: ["blockOwnerDeletion", bool],
    },
  ],
  14: "finalizers[]",
  17: [
    "managedFields[]",
    {
      ...fields("manager operation apiVersion - - fieldsType fieldsV1 subresource"),
      4: ["time", time],
    },
  ],
};
/** @type {Schema} */
const CONTAINER = {
  ...fields(
    "name image command[] args[] workingDir - - - - livenessProbe readinessProbe lifecycle",
  ),
  6: ["ports[]", fields("name hostPort containerPort protocol hostIP")],
  7: ["env[]", fields("name value valueFrom")],
  8: ["resources", fields("limits{} requests{}")],
  9: ["volumeMounts[]", { ...fields("name - mountPath subPath"), 2: ["readOnly", bool] }],
  13: "terminationMessagePath",
  14: "imagePullPolicy",
  15: "securityContext",
  20: "terminationMessagePolicy",
};
/** @type {Schema} */
const POD_SPEC = {
  ...fields("- - restartPolicy terminationGracePeriodSeconds activeDeadlineSeconds dnsPolicy"),
  1: ["volumes[]", fields("name source")],
  2: ["containers[]", CONTAINER],
  7: "nodeSelector{}",
  8: "serviceAccountName",
  9: "serviceAccount",
  10: "nodeName",
  11: ["hostNetwork", bool],
  12: ["hostPID", bool],
  13: ["hostIPC", bool],
  14: "securityContext",
  19: "schedulerName",
  20: ["initContainers[]", CONTAINER],
  22: ["tolerations[]", fields("key operator value effect tolerationSeconds")],
  24: "priorityClassName",
  25: "priority",
};
/** @type {Schema} */
const POD_STATUS = {
  ...fields("phase - message reason hostIP podIP - - qosClass"),
  2: [
    "conditions[]",
    {
      ...fields("type status - - reason message"),
      3: ["lastProbeTime", time],
      4: ["lastTransitionTime", time],
    },
  ],
  7: ["startTime", time],
  8: [
    "containerStatuses[]",
    {
      ...fields("name state lastState - restartCount image imageID containerID"),
      4: ["ready", bool],
    },
  ],
};
/** @type {Schema} */
const WORKLOAD = {
  2: [
    "spec",
    {
      1: "replicas",
      2: ["selector", fields("matchLabels{}")],
      3: ["template", { 1: ["metadata", METADATA], 2: ["spec", POD_SPEC] }],
    },
  ],
};
/** @type {Record<string, Schema>} */
const KINDS = {
  ConfigMap: { ...fields("- data{} binaryData{}"), 4: ["immutable", bool] },
  Deployment: WORKLOAD,
  Event: {
    ...fields("- - reason message source - - count type"),
    2: ["involvedObject", fields("kind namespace name uid apiVersion resourceVersion fieldPath")],
    6: ["firstTimestamp", time],
    7: ["lastTimestamp", time],
  },
  Lease: {
    2: [
      "spec",
      {
        ...fields("holderIdentity leaseDurationSeconds - - leaseTransitions"),
        3: ["acquireTime", time],
        4: ["renewTime", time],
      },
    ],
  },
  Namespace: { 2: ["spec", fields("finalizers[]")], 3: ["status", fields("phase")] },
  Node: {
    2: [
      "spec",
      {
        ...fields("podCIDR - providerID"),
        4: ["unschedulable", bool],
        5: ["taints[]", fields("key value effect")],
      },
    ],
    3: ["status", fields("capacity{} allocatable{} phase conditions[] addresses[]")],
  },
  Pod: { 2: ["spec", POD_SPEC], 3: ["status", POD_STATUS] },
  ReplicaSet: WORKLOAD,
  Secret: { ...fields("- data{} type"), 5: ["immutable", bool] },
  Service: {
    2: [
      "spec",
      {
        ...fields("- selector{} clusterIP type"),
        1: ["ports[]", fields("name protocol port targetPort nodePort")],
      },
    ],
    3: "status",
  },
  StatefulSet: WORKLOAD,
};

/** Numbers the names from 1; `-` skips a number. @param {string} names @returns {Schema} */
function fields(names) {
  const numbered = names.split(" ").map((name, index) => [index + 1, name]);
  return Object.fromEntries(numbered.filter(([, name]) => name !== "-"));
}

/** Splits a message into its fields, or returns `null` if it is none. @param {string} raw */
function parse(raw) {
  /** @type {[number, string | bigint][]} */
  const found = [];
  let at = 0;
  const varint = () => {
    for (let value = 0n, shift = 0n; at < raw.length && shift < 70n; shift += 7n) {
      const byte = raw.charCodeAt(at++);
      value |= BigInt(byte & 0x7f) << shift;
      if (byte < 0x80) return value;
    }
    return null;
  };
  while (at < raw.length) {
    const [tag, value] = [Number(varint()), varint()];
    const [number, type] = [tag >> 3, tag & 7];
    if (value === null || number < 1 || (type !== 0 && type !== 2)) return null;
    const length = type === 2 ? Number(value) : 0;
    if (at + length > raw.length) return null;
    found.push([number, type === 2 ? raw.slice(at, at + length) : BigInt.asIntN(64, value)]);
    at += length;
  }
  return found;
}

/**
 * Decodes a field whose type is not known.
 * @param {string | bigint} field @param {number} depth @returns {unknown}
 */
function guess(field, depth) {
  if (typeof field === "bigint")
    return Number.isSafeInteger(Number(field)) ? Number(field) : `${field}`;
  const text = toText(field);
  // A message that starts with a string as its first field starts with a newline.
  if (text !== null && !text.startsWith("\n")) return text;
  const nested = depth < MAX_DEPTH ? message(field, {}, depth + 1) : null;
  if (nested === null) return text ?? `base64:${btoa(field)}`;
  // Quantities and embedded JSON are wrapped in a message.
  return Object.keys(nested).join() === "#1" ? nested["#1"] : nested;
}

/** @param {string} raw @param {Schema} schema @param {number} depth */
function message(raw, schema, depth) {
  const parsed = parse(raw);
  if (parsed === null) return null;
  /** @type {Map<string, unknown[]>} */
  const values = new Map();
  for (const [number, field] of parsed) {
    const known = schema[number] ?? `#${number}`;
    const [name, type] = typeof known === "string" ? [known] : known;
    let value;
    if (name.endsWith("{}")) {
      const entry = new Map(parse(`${field}`));
      value = [guess(entry.get(1) ?? "", depth), guess(entry.get(2) ?? "", depth)];
    } else if (typeof type === "function") value = type(field);
    else value = (type && message(`${field}`, type, depth + 1)) ?? guess(field, depth);
    if (!values.has(name)) values.set(name, []);
    values.get(name)?.push(value);
  }
  /** @type {Record<string, unknown>} */
  const object = {};
  for (const [name, all] of values) {
    const value = name.endsWith("{}")
      ? Object.fromEntries(/** @type {[string, unknown][]} */ (all))
      : name.endsWith("[]") || all.length > 1
        ? all
        : all[0];
    // The encoding includes unset strings.
    if (value !== "") object[name.replace(/\[]|{}/, "")] = value;
  }
  return object;
}

/** Decodes an object in protobuf, or returns `null` for other values. @param {string} raw */
export function decodeObject(raw) {
  if (!raw.startsWith(MAGIC)) return null;
  const envelope = new Map(parse(raw.slice(MAGIC.length)));
  const type = message(`${envelope.get(1) ?? ""}`, fields("apiVersion kind"), 0);
  if (typeof type?.kind !== "string") return null;
  // Another API group may use the same name for a different message.
  const isBuiltIn = ["v1", "apps/v1", "coordination.k8s.io/v1"].includes(`${type.apiVersion}`);
  /** @type {Schema} */
  const schema = { 1: ["metadata", METADATA], ...(isBuiltIn ? KINDS[type.kind] : {}) };
  const object = message(`${envelope.get(2) ?? ""}`, schema, 0);
  return object && { ...type, kind: type.kind, ...object };
}

/** Returns the provider if the API server has encrypted the value. @param {string} raw */
export const encryptionProvider = (raw) => /^k8s:enc:(\w+):/.exec(raw)?.[1];
