import { valueName } from '~/api/enums';
import type { Cluster, Host, Node } from '~/api/schema';
import { useMediaQuery } from '@mantine/hooks';
import { placeText } from '~/features/hosts';
import { nodeLook, receiver } from '~/shared/lib/nodes';
import { lagText } from '~/shared/ui/Lag';
import { BOX, FRAME, layout, type Placed } from '../layout';
import { edge } from '../model';
import classes from './Topology.module.css';

interface Props {
  cluster: Cluster;
  hosts: readonly Host[];
  onOpen: (n: Node) => void;
}

/** Draws the nodes of a cluster, their hosts and the replication between them. Each shard gets its own drawing. */
export function Topology(props: Props) {
  const { shards = [] } = props.cluster;
  return shards.length === 0 ? (
    <Drawing {...props} />
  ) : (
    shards.map((s) => <Drawing key={s.number} {...props} shard={s.number} />)
  );
}

function Drawing({ cluster, hosts, onOpen, shard }: Props & { shard?: number }) {
  const nodes = cluster.nodes.filter((n) => !shard || n.shard === shard);
  const small = useMediaQuery('(max-width: 767px)') ?? false;
  const { placed, frames, width, height } = layout(nodes, small);
  const writeNode = receiver(nodes);
  const primary = placed.find((p) => p.node === writeNode);
  const others = placed.filter((p) => p.node !== writeNode);
  // If no replica shares the primary's host, the host's name is right below the primary, and the lines begin below that name.
  const foot = others.some((p) => p.node.host === writeNode?.host) ? 0 : FRAME.foot;
  return (
    <div className={classes.place}>
      <svg
        overflow="visible"
        viewBox={`0 0 ${width} ${height}`}
        width={width}
        height={height}
        role="group"
        aria-label={`Topology of ${shard ? `shard ${shard}` : cluster.name}`}
      >
        {frames.map(({ host, ...box }) => (
          <rect key={host} className={classes.frame} rx={12} {...box} />
        ))}
        {primary ? (
          <EndpointMark
            label={shard ? `Shard ${shard}` : 'Read and write'}
            x={primary.x}
            y={primary.y + BOX.h / 2}
            small={small}
          />
        ) : null}
        {cluster.endpoints.read_only && others[0] && !small ? (
          <EndpointMark
            label="Read only"
            x={others[0].x}
            y={others[0].y + BOX.h / 2}
            small={small}
          />
        ) : null}
        {primary
          ? others.map((r) => <ReplicationLine key={r.node.id} from={primary} to={r} foot={foot} />)
          : null}
        {frames.map((f) => (
          <foreignObject
            key={f.host}
            x={f.x + FRAME.pad}
            y={f.y + f.height - FRAME.foot}
            width={BOX.w}
            height={FRAME.foot}
            aria-hidden
          >
            <span className={classes.host} title={placeText(hosts, f.host)}>
              {placeText(hosts, f.host)}
            </span>
          </foreignObject>
        ))}
        {placed.map((p) => (
          <NodeBox key={p.node.id} placed={p} onOpen={onOpen} />
        ))}
      </svg>
    </div>
  );
}

/**
 * The label of an endpoint with a line to the node whose left edge has its middle at (x, y). The label is left of the node, or above it on
 * a phone.
 */
function EndpointMark({
  label,
  x,
  y,
  small,
}: {
  label: string;
  x: number;
  y: number;
  small: boolean;
}) {
  if (small) {
    return (
      <g className={classes.endpoint}>
        <text x={x + 8} y={y - BOX.h / 2 - 36}>
          {label}
        </text>
        <path d={`M${x + 40} ${y - BOX.h / 2 - 28} v20`} />
      </g>
    );
  }
  return (
    <g className={classes.endpoint}>
      <text x={16} y={y + 5}>
        {label}
      </text>
      <path d={`M120 ${y} H${x - 12} m-6 -5 l6 5 l-6 5`} />
    </g>
  );
}

/** The curve from the primary to a replica, labelled with the replica's lag. It begins `foot` pixels below the primary. */
function ReplicationLine({ from, to, foot }: { from: Placed; to: Placed; foot: number }) {
  const kind = edge(to.node);
  const [x1, y1, x2, y2] = [from.x + BOX.w / 2, from.y + BOX.h + foot, to.x + BOX.w / 2, to.y];
  const text =
    kind === 'no_news'
      ? 'Lag unknown'
      : (lagText(to.node) ?? (kind === 'streaming' ? 'Connected' : 'Catching up'));
  return (
    <g className={classes.edge} data-kind={kind} data-testid="topology-edge">
      <path d={`M${x1} ${y1} C${x1} ${y1 + 40} ${x2} ${y2 - 40} ${x2} ${y2 - 2}`} />
      {/* The label is on the side away from the curve. */}
      <text x={x2 + (x1 > x2 ? -8 : 8)} y={y2 - 14} textAnchor={x1 > x2 ? 'end' : 'start'}>
        {text}
      </text>
    </g>
  );
}

function NodeBox({
  placed: { node: n, x, y },
  onOpen,
}: {
  placed: Placed;
  onOpen: (n: Node) => void;
}) {
  const look = nodeLook(n);
  const Icon = look.icon;
  const role = valueName(n.role);
  return (
    <foreignObject x={x} y={y} width={BOX.w} height={BOX.h}>
      <button
        type="button"
        className={classes.node}
        data-tone={look.tone}
        onClick={() => onOpen(n)}
      >
        <span className={classes.name}>{n.name}</span>
        <span className={classes.state}>
          <Icon size={16} stroke={1.75} aria-hidden className={classes.icon} />
          {look.word} · {role}
        </span>
        <span className="ms-visually-hidden">on host {n.host}</span>
      </button>
    </foreignObject>
  );
}
