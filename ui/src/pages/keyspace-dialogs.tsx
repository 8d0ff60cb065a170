// The dialogs that create, alter, split and drop a keyspace.

import { mayOnAllKeys, useCaller } from "../access";
import { type Keyspace, keyspacePath } from "../api/cluster";
import { harmless, refusal } from "../api/failure";
import { get } from "../api/http";
import { Confirm } from "../confirm";
import { useFormDraft } from "../form-draft";
import { formatRegions, parseRegions } from "../regions";
import { formatSize, parseSize } from "../sizes";

type Mode = Keyspace["mode"];
type Props = { keyspace: Keyspace; onClose: () => void };

const LEVELS = { strong: ["lease", "safe", "follower", "stale:1000"], eventual: ["one", "quorum", "all", "local_one", "local_quorum"] };
const POLICIES = ["noeviction", ...["lru", "lfu", "lrm", "random"].flatMap((by) => [`allkeys-${by}`, `volatile-${by}`]), "volatile-ttl"];
const BLANK = { replication_factor: "", regions: "", leader_region: "", database: "", read_consistency: "", write_consistency: "", max_size: "", eviction: "noeviction" };
type Values = typeof BLANK;

export function Create({ onClose }: Pick<Props, "onClose">) {
  const [name, setName] = useFormDraft("new keyspace", "");
  const [mode, setMode] = useFormDraft<Mode>("new keyspace mode", "strong");
  const [partitions, setPartitions] = useFormDraft("new keyspace partitions", "");
  const [values, setValues] = useFormDraft("new keyspace settings", BLANK);
  const body = { name, mode, ...(partitions && { partitions: Number(partitions) }), ...changes(BLANK, values) };
  const changeMode = (chosen: Mode) => {
    setMode(chosen);
    setValues({ ...values, leader_region: "", read_consistency: "", write_consistency: "", max_size: "", eviction: BLANK.eviction });
  };
  return (
    <Confirm action="Create" subject={name || "a keyspace"} path="/v1/keyspaces" body={body} onClose={onClose}>
      <label>
        Name
        <input required autocomplete="off" spellcheck={false} value={name} onInput={(event) => setName(event.currentTarget.value)} />
      </label>
      <label>
        Mode
        <select value={mode} onChange={(event) => changeMode(event.currentTarget.value as Mode)}>
          <option>strong</option>
          <option>eventual</option>
        </select>
      </label>
      <Count label="Partitions" min={1} blank="default" value={partitions} onInput={setPartitions} />
      <Settings mode={mode} blank="default" mayEvict values={values} onChange={setValues} />
    </Confirm>
  );
}

function valuesOf(keyspace: Keyspace): Values {
  const { read_consistency, write_consistency } = keyspace;
  return {
    replication_factor: String(keyspace.replication_factor),
    regions: formatRegions(keyspace.regions),
    leader_region: keyspace.leader_region ?? "",
    database: String(keyspace.database ?? ""),
    read_consistency,
    write_consistency,
    max_size: formatSize(keyspace.max_size ?? 0),
    eviction: keyspace.eviction ?? BLANK.eviction,
  };
}

export function Alter({ keyspace, onClose }: Props) {
  const { name, mode } = keyspace;
  const before = valuesOf(keyspace);
  const [values, setValues] = useFormDraft(keyspace, before);
  return (
    <Confirm action="Alter" subject={name} method="PATCH" path={keyspacePath(name)} body={changes(before, values)} check={() => checkUnchanged(keyspace)} onClose={onClose}>
      <Settings mode={mode} blank="unchanged" mayEvict={mayOnAllKeys(useCaller(), name, "delete")} values={values} onChange={setValues} />
    </Confirm>
  );
}

export function Split({ keyspace, onClose }: Props) {
  const { name, partitions } = keyspace;
  const [count, setCount] = useFormDraft(keyspace, String(partitions * 2));
  return (
    <Confirm action="Split" subject={name} path={`${keyspacePath(name)}/split`} body={{ partitions: Number(count) }} check={() => checkUnchanged(keyspace)} irreversible onClose={onClose}>
      <Count label="Partitions (a power of two)" min={partitions * 2} value={count} onInput={setCount} />
    </Confirm>
  );
}

export function Drop({ keyspace, onClose }: Props) {
  const { name } = keyspace;
  return <Confirm action="Drop" subject={name} method="DELETE" path={keyspacePath(name)} check={() => checkUnchanged(keyspace)} irreversible retype={name} onClose={onClose} />;
}

async function checkUnchanged(seen: Keyspace): Promise<void> {
  const { keyspaces } = await harmless(get<{ keyspaces: Keyspace[] }>("/v1/keyspaces"));
  const present = keyspaces.find(({ id }) => id === seen.id);
  if (present && JSON.stringify(valuesOf(present)) === JSON.stringify(valuesOf(seen))) return;
  throw refusal(`Nothing was changed: ${seen.name} has been ${present ? "altered" : "dropped or replaced"} since you opened this dialog. Close it and look again.`);
}

/** Only the edited settings, so that a concurrent change of another one is kept. */
function changes(before: Values, after: Values) {
  const names = (Object.keys(after) as (keyof Values)[]).filter((name) => after[name] !== before[name]);
  const parsed = (name: keyof Values) => {
    if (name === "max_size") return parseSize(after.max_size);
    if (after[name] === "") return null;
    if (name === "regions") return parseRegions(after.regions);
    return name === "replication_factor" || name === "database" ? Number(after[name]) : after[name];
  };
  // With regions, the replication factor is their sum.
  const sent = names.filter((name) => name !== "replication_factor" || !after.regions);
  return Object.fromEntries(sent.map((name) => [name, parsed(name)]));
}

function Settings({ mode, blank, mayEvict, values, onChange }: { mode: Mode; blank: string; mayEvict: boolean; values: Values; onChange: (values: Values) => void }) {
  const set = (name: keyof Values) => (value: string) => onChange({ ...values, [name]: value });
  const level = (label: string, name: keyof Values) => (
    <label>
      {label}
      <input list="levels" placeholder={blank} autocomplete="off" value={values[name]} onInput={(event) => set(name)(event.currentTarget.value)} />
    </label>
  );
  return (
    <>
      <Count label="Replication factor" min={1} blank={values.regions ? "sum of the regions" : blank} disabled={values.regions !== ""} value={values.regions ? "" : values.replication_factor} onInput={set("replication_factor")} />
      <Checked label="Replicas per region" placeholder="any, or eu=3, us=3" value={values.regions} onInput={set("regions")}
        problem={values.regions && !parseRegions(values.regions) ? "List each region once with its replicas, such as eu=3, us=3." : ""} />
      {mode === "strong" && (
        <label>
          Leader region
          <input placeholder="any" autocomplete="off" spellcheck={false} value={values.leader_region} onInput={(event) => set("leader_region")(event.currentTarget.value)} />
        </label>
      )}
      <Count label="Redis database" min={0} blank="none" value={values.database} onInput={set("database")} />
      {level("Read consistency", "read_consistency")}
      {mode === "eventual" && level("Write consistency", "write_consistency")}
      {mode === "strong" && (
        <>
          <Checked label="Size limit" placeholder="none, or 2GiB" value={values.max_size} onInput={set("max_size")}
            problem={parseSize(values.max_size) === undefined ? "Give a number of bytes, or a size such as 512MiB or 2GiB." : ""} />
          <label>
            Eviction policy
            <select disabled={!mayEvict} value={values.eviction} onChange={(event) => set("eviction")(event.currentTarget.value)}>
              {POLICIES.map((one) => <option key={one}>{one}</option>)}
            </select>
          </label>
        </>
      )}
      <datalist id="levels">{LEVELS[mode].map((one) => <option key={one} value={one} />)}</datalist>
    </>
  );
}

/** A text that keeps the form from being submitted while it has a problem. */
function Checked({ label, placeholder, problem, value, onInput }: { label: string; placeholder: string; problem: string; value: string; onInput: (value: string) => void }) {
  return (
    <label>
      {label}
      <input ref={(input) => input?.setCustomValidity(problem)} placeholder={placeholder} autocomplete="off" spellcheck={false} value={value} onInput={(event) => onInput(event.currentTarget.value)} />
    </label>
  );
}

/** A whole number. It is required unless `blank` says what its absence means. */
function Count({ label, min, blank = "", disabled = false, value, onInput }: { label: string; min: number; blank?: string; disabled?: boolean; value: string; onInput: (value: string) => void }) {
  return (
    <label>
      {label}
      <input type="number" min={min} required={!blank} disabled={disabled} placeholder={blank} value={value} onInput={(event) => onInput(event.currentTarget.value)} />
    </label>
  );
}
