import {
  createRootRouteWithContext,
  createRoute,
  createRouter,
  lazyRouteComponent,
  Outlet,
  redirect,
} from '@tanstack/react-router';
import type { QueryClient } from '@tanstack/react-query';
import { homeProject, roleIn } from './app/projects';
import { queryClient } from './app/Providers';
import { Shell } from './app/Shell';
import { isProblem } from './api/problem';
import { meQuery } from './features/auth';
import { clusterQuery, clustersQuery } from './features/clusters';
import { defaultsQuery } from './features/defaults';
import { ClusterFrame } from './routes/ClusterFrame';
import { Clusters } from './routes/Clusters';
import { Missing, MissingOutsideShell, PageError } from './routes/Missing';
import { Waiting } from './shared/ui/Skeletons';
import { auditSearch } from './features/audit/search';
import { backupsSearch } from './features/backups/search';
import { changesSearch } from './features/changes/search';
import { groupsSearch } from './features/groups/search';
import { logsSearch } from './features/logs/search';
import { operationsSearch } from './features/operations/search';
import { terminalSearch } from './features/terminal/search';
import { activitySearch } from './features/workload/search';
import * as search from './search';

/**
 * The root of all routes of the dashboard. Pages are loaded on demand, except the cluster list and the cluster frame. State that can be
 * shared, such as filters and open drawers, is in the URL, and each route validates it with `validateSearch`.
 */
const root = createRootRouteWithContext<{ queryClient: QueryClient }>()({
  component: Outlet,
  notFoundComponent: MissingOutsideShell,
  errorComponent: PageError,
});

const signIn = createRoute({
  getParentRoute: () => root,
  path: '/sign-in',
  validateSearch: search.signIn,
  component: lazyRouteComponent(() => import('./routes/SignIn'), 'SignIn'),
});

const ssoCallback = createRoute({
  getParentRoute: () => root,
  path: '/sign-in/sso',
  component: lazyRouteComponent(() => import('./routes/SsoCallback'), 'SsoCallback'),
});

const welcome = createRoute({
  getParentRoute: () => root,
  path: '/welcome',
  component: lazyRouteComponent(() => import('./routes/Welcome'), 'Welcome'),
});

/** The parent of all routes that need a signed-in user. It redirects anybody else to the sign-in page. */
const shell = createRoute({
  getParentRoute: () => root,
  id: 'shell',
  beforeLoad: async ({ context, location }) => {
    try {
      return { me: await context.queryClient.ensureQueryData(meQuery) };
    } catch (error) {
      if (isProblem(error, 401))
        throw redirect({ to: '/sign-in', search: { next: location.href } });
      throw error;
    }
  },
  loader: ({ context }) => void context.queryClient.prefetchQuery(defaultsQuery),
  component: Shell,
  errorComponent: PageError,
});

/** Redirects to the clusters of the user's home project. The shell tells a user without any project what to do. */
const home = createRoute({
  getParentRoute: () => shell,
  path: '/',
  beforeLoad: ({ context }) => {
    const project = homeProject(context.me.roles) ?? 'default';
    throw redirect({ to: '/p/$project/clusters', params: { project }, replace: true });
  },
});

export const projectRoute = createRoute({
  getParentRoute: () => shell,
  path: '/p/$project',
  // The project or the membership may be newer than the cached roles.
  beforeLoad: async ({ context, params }) => {
    if (!roleIn(context.me.roles, params.project))
      await context.queryClient.prefetchQuery({ ...meQuery, staleTime: 0 });
  },
  component: Outlet,
});

const projectHome = createRoute({
  getParentRoute: () => projectRoute,
  path: '/',
  beforeLoad: ({ params }) => {
    throw redirect({ to: '/p/$project/clusters', params, replace: true });
  },
});

const clusters = createRoute({
  getParentRoute: () => projectRoute,
  path: '/clusters',
  validateSearch: search.clusters,
  loader: ({ context, params }) =>
    void context.queryClient.prefetchQuery(clustersQuery(params.project)),
  component: Clusters,
});

const create = createRoute({
  getParentRoute: () => projectRoute,
  path: '/clusters/new',
  validateSearch: search.create,
  component: lazyRouteComponent(() => import('./routes/CreateCluster'), 'CreateCluster'),
});

export const clusterRoute = createRoute({
  getParentRoute: () => projectRoute,
  path: '/clusters/$cluster',
  validateSearch: search.cluster,
  loader: ({ context, params }) =>
    void context.queryClient.prefetchQuery(clusterQuery(params.project, params.cluster)),
  component: ClusterFrame,
});

const overview = createRoute({
  getParentRoute: () => clusterRoute,
  path: '/',
  component: lazyRouteComponent(() => import('./features/clusters/ui/Overview'), 'Overview'),
});

const nodes = createRoute({
  getParentRoute: () => clusterRoute,
  path: '/nodes',
  validateSearch: search.nodes,
  component: lazyRouteComponent(() => import('./routes/Nodes'), 'Nodes'),
});

const access = createRoute({
  getParentRoute: () => clusterRoute,
  path: '/access',
  component: lazyRouteComponent(() => import('./routes/Access'), 'Access'),
});

const settings = createRoute({
  getParentRoute: () => clusterRoute,
  path: '/settings',
  component: lazyRouteComponent(() => import('./routes/Settings'), 'Settings'),
});

const metrics = createRoute({
  getParentRoute: () => clusterRoute,
  path: '/metrics',
  validateSearch: search.metrics,
  component: lazyRouteComponent(() => import('./routes/Metrics'), 'Metrics'),
});

const activity = createRoute({
  getParentRoute: () => clusterRoute,
  path: '/activity',
  validateSearch: activitySearch,
  component: lazyRouteComponent(() => import('./routes/Activity'), 'Activity'),
});

const topics = createRoute({
  getParentRoute: () => clusterRoute,
  path: '/topics',
  component: lazyRouteComponent(() => import('./routes/Objects'), 'Topics'),
});

const queues = createRoute({
  getParentRoute: () => clusterRoute,
  path: '/queues',
  component: lazyRouteComponent(() => import('./routes/Objects'), 'Queues'),
});

const indices = createRoute({
  getParentRoute: () => clusterRoute,
  path: '/indices',
  component: lazyRouteComponent(() => import('./routes/Objects'), 'Indices'),
});

const logs = createRoute({
  getParentRoute: () => clusterRoute,
  path: '/logs',
  validateSearch: logsSearch,
  component: lazyRouteComponent(() => import('./routes/Logs'), 'Logs'),
});

const data = createRoute({
  getParentRoute: () => clusterRoute,
  path: '/data',
  component: lazyRouteComponent(() => import('./routes/Data'), 'Data'),
});

const databases = createRoute({
  getParentRoute: () => clusterRoute,
  path: '/databases',
  component: lazyRouteComponent(() => import('./routes/Databases'), 'Databases'),
});

const users = createRoute({
  getParentRoute: () => clusterRoute,
  path: '/users',
  component: lazyRouteComponent(() => import('./routes/Users'), 'Users'),
});

const backups = createRoute({
  getParentRoute: () => clusterRoute,
  path: '/backups',
  validateSearch: backupsSearch,
  component: lazyRouteComponent(() => import('./routes/Backups'), 'Backups'),
});

const restores = createRoute({
  getParentRoute: () => clusterRoute,
  path: '/restores',
  component: lazyRouteComponent(() => import('./routes/Restores'), 'Restores'),
});

const changes = createRoute({
  getParentRoute: () => clusterRoute,
  path: '/changes',
  validateSearch: changesSearch,
  component: lazyRouteComponent(() => import('./routes/Changes'), 'Changes'),
});

const projectBackups = createRoute({
  getParentRoute: () => projectRoute,
  path: '/backups',
  validateSearch: backupsSearch,
  component: lazyRouteComponent(() => import('./routes/ProjectBackups'), 'ProjectBackups'),
});

const terminal = createRoute({
  getParentRoute: () => clusterRoute,
  path: '/terminal',
  validateSearch: terminalSearch,
  component: lazyRouteComponent(() => import('./routes/Terminal'), 'Terminal'),
});

const clusterAudit = createRoute({
  getParentRoute: () => clusterRoute,
  path: '/audit',
  validateSearch: auditSearch,
  component: lazyRouteComponent(() => import('./routes/AuditOfCluster'), 'AuditOfCluster'),
});

const operations = createRoute({
  getParentRoute: () => projectRoute,
  path: '/operations',
  validateSearch: operationsSearch,
  component: lazyRouteComponent(() => import('./routes/Operations'), 'Operations'),
});

const storages = createRoute({
  getParentRoute: () => projectRoute,
  path: '/storages',
  validateSearch: search.opening,
  component: lazyRouteComponent(() => import('./routes/Storages'), 'Storages'),
});

const hosts = createRoute({
  getParentRoute: () => projectRoute,
  path: '/hosts',
  component: lazyRouteComponent(() => import('./routes/Hosts'), 'Hosts'),
});

const audit = createRoute({
  getParentRoute: () => projectRoute,
  path: '/audit',
  validateSearch: auditSearch,
  component: lazyRouteComponent(() => import('./routes/Audit'), 'Audit'),
});

const alerts = createRoute({
  getParentRoute: () => projectRoute,
  path: '/alerts',
  validateSearch: search.alerts,
  component: lazyRouteComponent(() => import('./routes/Alerts'), 'Alerts'),
});

const bin = createRoute({
  getParentRoute: () => projectRoute,
  path: '/bin',
  component: lazyRouteComponent(() => import('./routes/Bin'), 'Bin'),
});

const groups = createRoute({
  getParentRoute: () => projectRoute,
  path: '/groups',
  validateSearch: groupsSearch,
  component: lazyRouteComponent(() => import('./routes/Groups'), 'Groups'),
});

const recovery = createRoute({
  getParentRoute: () => projectRoute,
  path: '/recovery',
  validateSearch: search.recovery,
  component: lazyRouteComponent(() => import('./routes/Recovery'), 'Recovery'),
});

const tokens = createRoute({
  getParentRoute: () => projectRoute,
  path: '/tokens',
  component: lazyRouteComponent(() => import('./routes/Tokens'), 'Tokens'),
});

const members = createRoute({
  getParentRoute: () => projectRoute,
  path: '/members',
  component: lazyRouteComponent(() => import('./routes/Members'), 'Members'),
});

const sso = createRoute({
  getParentRoute: () => shell,
  path: '/sso',
  component: lazyRouteComponent(() => import('./routes/Sso'), 'Sso'),
});

const profile = createRoute({
  getParentRoute: () => shell,
  path: '/me',
  component: lazyRouteComponent(() => import('./routes/Profile'), 'Profile'),
});

const people = createRoute({
  getParentRoute: () => shell,
  path: '/users',
  component: lazyRouteComponent(() => import('./routes/People'), 'People'),
});

const cliLogin = createRoute({
  getParentRoute: () => shell,
  path: '/cli-login',
  component: lazyRouteComponent(() => import('./routes/CliLogin'), 'CliLogin'),
});

/** The pages of a cluster, and below them the other pages of a project. A new route must be added to one of these lists or to `tree`. */
const tabs = [
  overview,
  nodes,
  backups,
  restores,
  changes,
  metrics,
  activity,
  logs,
  topics,
  queues,
  indices,
  databases,
  data,
  terminal,
  users,
  access,
  settings,
  clusterAudit,
] as const;
const pages = [
  projectBackups,
  storages,
  hosts,
  operations,
  alerts,
  bin,
  audit,
  groups,
  recovery,
  tokens,
  members,
] as const;

const tree = root.addChildren([
  signIn,
  ssoCallback,
  welcome,
  shell.addChildren([
    home,
    profile,
    people,
    sso,
    cliLogin,
    projectRoute.addChildren([
      projectHome,
      clusters,
      create,
      clusterRoute.addChildren(tabs),
      ...pages,
    ]),
  ]),
]);

export const router = createRouter({
  routeTree: tree,
  context: { queryClient },
  defaultPreload: 'intent',
  defaultPreloadStaleTime: 0,
  // What a page remembers, such as the result of a test, belongs to one project or cluster.
  defaultRemountDeps: ({ params }) => params,
  scrollRestoration: true,
  defaultNotFoundComponent: Missing,
  defaultErrorComponent: PageError,
  defaultPendingComponent: Waiting,
});

declare module '@tanstack/react-router' {
  interface Register {
    router: typeof router;
  }
}
